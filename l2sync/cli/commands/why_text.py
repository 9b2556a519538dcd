"""Turns the nodes' reports on a path into sentences for people."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

from l2sync.cli.base.output import printable
from l2sync.schema.path_report import Explanation, NodeAccount, VersionInfo
from l2sync.schema.wording import amount, span

_KINDS = {"file": "a file", "dir": "a directory", "link": "a symbolic link", "fifo": "a FIFO", "socket": "a socket"}
_REMARKS = {
    "pending": "It is {text}.",
    "receiving": "It is being received {text}.",
    "failing": "The newest version cannot be put in place: {text}{again}.",
    "unreadable": "It cannot be read: {text}{again}.",
    "ignored": "It is ignored by {text}. Changes made there are not sent to other nodes.",
    "paused": "The tree is paused: {text}.",
    "options": "The tree is {text}.",
    "scanning": "The tree is being scanned.",
    "changed": "It has changed on disk since the last scan.",
    "unsupported": "It is {text} there, which is not synced.",
}


def sentences(why: Explanation) -> Iterator[str]:
    """Yield the whole answer, line by line."""
    yield f"{why.tree}:{printable(why.path) or '/'}"
    yield _headline(why)
    for node in why.nodes:
        yield from _account(node, why.newest)
    for lock in why.locks:
        state = "is locked by" if lock.granted else "waits for a lock of"
        purpose = "a user's command" if lock.purpose == "user" else "a change that it sends"
        yield f"{_listed(lock.paths)} {state} {printable(lock.holder)}, for {purpose}."


def _headline(why: Explanation) -> str:
    if why.newest is None:
        return "No node that answered knows this path."
    if why.newest.kind == "tombstone":
        return f"It was deleted {_written(why.newest)}."
    return f"It is {_described(why.newest)}, written {_written(why.newest)}."


def _account(node: NodeAccount, newest: VersionInfo | None) -> Iterator[str]:
    name = printable(node.name) + (" (here)" if node.here else "")
    yield f"  {name}: {_state(node, newest)}"
    for remark in node.remarks:
        again = "" if remark.again_s is None else f" (next try in {remark.again_s} s)"
        form = _REMARKS.get(remark.about, "{text}")
        text = form.format(text=printable(remark.text), again=again)
        yield f"      {text[:1].upper()}{text[1:]}"
    for trouble in node.below:
        what = "cannot be read" if trouble.about == "unreadable" else "cannot be updated"
        yield f"      {printable(trouble.path)} {what}: {printable(trouble.text)}"
    if node.in_trouble > len(node.below):
        yield f"      and {node.in_trouble - len(node.below)} more below it"


def _state(node: NodeAccount, newest: VersionInfo | None) -> str:
    match node.state:
        case "same":
            return "has deleted it." if newest is not None and newest.kind == "tombstone" else "has this version."
        case "older":
            return f"has an older version: {_version(node.version)}."
        case "concurrent":
            return f"has a concurrent version: {_version(node.version)}."
        case "none":
            return "does not know this path."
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


def _version(version: VersionInfo | None) -> str:
    if version is None:
        return "unknown"
    what = "deleted" if version.kind == "tombstone" else f"{_described(version)}, written"
    return f"{what} {_written(version)}"


def _described(version: VersionInfo) -> str:
    what = _KINDS.get(version.kind, version.kind)
    size = f" of {version.size:,} bytes" if version.kind == "file" else ""
    size += f" ({amount(version.size)})" if version.kind == "file" and version.size >= 1024 else ""
    owner = printable(version.owner) or f"{version.uid}:{version.gid}"
    return f"{what}{size}, mode {version.mode:04o}, owner {owner}, modified {_time(version.mtime_ns)}"


def _written(version: VersionInfo) -> str:
    return f"on {printable(version.author) or 'an unknown node'} (version {version.id})"


def _time(mtime_ns: int) -> str:
    seconds, fraction = divmod(mtime_ns, 1_000_000_000)
    try:
        when = datetime(1970, 1, 1, tzinfo=UTC) + timedelta(seconds=seconds)
    except OverflowError:
        return f"{seconds} s after 1970"
    return f"{when:%Y-%m-%d %H:%M:%S}.{fraction:09d} UTC"


def _listed(paths: tuple[str, ...]) -> str:
    shown = ", ".join(printable(path) for path in paths[:3])
    return shown + (f" and {len(paths) - 3} more" if len(paths) > 3 else "")
