"""Turns the nodes' reports on a path into sentences for people."""

from __future__ import annotations

from collections.abc import Iterator

from l2sync.base.pause_text import paused_predicate
from l2sync.cli.base.output import printable
from l2sync.cli.status.layout import Indented
from l2sync.schema.path_report import Explanation, NodeAccount, VersionInfo
from l2sync.schema.wording import amount, count, date_time, span

_KINDS = {"file": "a file", "dir": "a directory", "link": "a symbolic link", "fifo": "a FIFO", "socket": "a socket"}
_REMARKS = {
    "pending": "It is {text}.",
    "mounted": "It is {text}.",
    "receiving": "It is being received {text}.",
    "failing": "It cannot be updated to the newest version: {text}{again}.",
    "unreadable": "It cannot be read: {text}{again}.",
    "ignored": "It is ignored by {text}. Changes made there are not sent to other hosts.",
    "excluded": "It matches {text} in the setting exclude, so it is neither fetched nor sent.",
    "paused": "The tree is {text}.",
    "options": "The tree is {text}.",
    "scanning": "The tree is being scanned.",
    "changed": "It has changed on disk {text}.",
    "unsupported": "It is {text} there, which is not synced.",
}


def paragraphs(why: Explanation) -> Iterator[Indented]:
    """Yield the whole answer."""
    yield Indented(f"{printable(why.tree)}:{printable(why.path) or '/'}")
    yield from map(Indented, _headlines(why.newest))
    for node in why.nodes:
        name = printable(node.name) + (" (here)" if node.here else "")
        yield Indented(f"{name}: {_state(node, why.newest)}", 2, 4)
        yield from (Indented(detail, 6, 8) for detail in _details(node))
    for lock in why.locks:
        state = "is locked by" if lock.granted else "waits for a lock of"
        purpose = "a user's command" if lock.purpose == "user" else "a change that it sends"
        yield Indented(f"{_listed(lock.paths)} {state} {printable(lock.holder)}, for {purpose}.", 0, 2)


def _headlines(newest: VersionInfo | None) -> list[str]:
    if newest is None:
        return ["No host that answered has a version of this path."]
    if newest.kind == "tombstone":
        return [f"It was {_written(newest)}."]
    return [f"It is {_described(newest)}.", f"It was {_written(newest)}."]


def _details(node: NodeAccount) -> Iterator[str]:
    if node.state in ("older", "concurrent") and node.version is not None and node.version.kind != "tombstone":
        yield f"It is {_described(node.version)}."
    for remark in node.remarks:
        again = "" if remark.again_s is None else f" (next try in {remark.again_s} s)"
        detail = remark.text or ("since the last scan" if remark.about == "changed" else "")
        detail = paused_predicate(detail) if remark.about == "paused" else detail
        text = _REMARKS.get(remark.about, "{text}").format(text=printable(detail), again=again)
        yield f"{text[:1].upper()}{text[1:]}"
    yield from _failures_below(node)


def _failures_below(node: NodeAccount) -> Iterator[str]:
    """One line for each reason, since one reason often has many paths."""
    paths: dict[tuple[str, str], list[str]] = {}
    for failure in node.below:
        paths.setdefault((failure.about, failure.text), []).append(failure.path)
    for (about, reason), (first, *others) in paths.items():
        what = "cannot be read" if about == "unreadable" else "cannot be updated"
        more = f" and {len(others)} more" if others else ""
        yield f"{printable(first)}{more} {what}: {printable(reason)}"
    if (unlisted := node.in_trouble - len(node.below)) > 0:
        yield f"{count(unlisted, 'other path')} below it cannot be synced either."


def _state(node: NodeAccount, newest: VersionInfo | None) -> str:
    match node.state:
        case "same":
            return "has deleted it." if newest is not None and newest.kind == "tombstone" else "has this version."
        case "older":
            return f"has an older version, {_written(node.version)}."
        case "concurrent":
            return f"has a concurrent version, {_written(node.version)}."
        case "none":
            return "does not know this path."
        case "excluded":
            return "excludes this path."
        case "ignored":
            return "ignores this path."
        case "no tree":
            return "does not have this tree."
        case "other options":
            return "has this tree with other options."
        case "silent":
            return "did not answer in time."
        case "unreachable":
            seen = "" if node.last_seen_s is None else f", last seen {span(node.last_seen_s)} ago"
            return f"cannot be reached{seen}."
    return node.state


def _described(version: VersionInfo) -> str:
    what = _KINDS.get(version.kind, version.kind)
    size = f" of {count(version.size, 'byte')}" if version.kind == "file" else ""
    size += f" ({amount(version.size)})" if version.kind == "file" and version.size >= 1024 else ""
    owner = printable(version.owner) or f"{version.uid}:{version.gid}"
    return f"{what}{size}, mode {version.mode:04o}, owner {owner}"


def _written(version: VersionInfo | None) -> str:
    if version is None:
        return "of unknown origin"
    author = printable(version.author) or "an unknown node"
    if version.kind == "tombstone":
        return f"deleted on {author}"
    return f"written on {author}, modified {date_time(version.mtime_ns)}"


def _listed(paths: tuple[str, ...]) -> str:
    shown = ", ".join(printable(path) for path in paths[:3])
    return shown + (f" and {len(paths) - 3} more" if len(paths) > 3 else "")
