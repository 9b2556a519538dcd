"""`l2sync join --preview`: preview the merge of a tree with the cluster's."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path

import click
import msgspec

from l2sync.agent.config.default_paths import DEFAULT_CONFIG
from l2sync.agent.config.errors import ConfigError
from l2sync.agent.config.file import load_config
from l2sync.agent.preview import CannotPreview, Differing, Preview, Version
from l2sync.agent.preview import preview as look
from l2sync.base.display_path import display_path
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.output import name_of, printable, say, say_json
from l2sync.cli.base.parameters import HomePath
from l2sync.schema.wording import amount, date_time

from .socket_unit import is_for_service

_FEW = 20
_KINDS = {"dir": "a directory", "link": "a link"}
_TIME = "time"
_FATES = {
    "both": ("will be sent to the other hosts", "will be copied to this host"),
    "receive": ("stay here, and are not sent", "will be copied to this host"),
    "send": ("will be sent to the other hosts", "are not copied to this host"),
}
"""By the tree's direction: what happens to files that only this host has, and that only the others have."""


@click.command()
@click.option("--preview", is_flag=True, help="Required: the command changes nothing. Starting the agent joins.")
@click.argument("tree")
@click.option(
    "--config",
    type=HomePath(path_type=Path, dir_okay=False),
    default=DEFAULT_CONFIG,
    show_default=True,
    metavar="F",
    help="The configuration.",
)
@click.option("--all", "everything", is_flag=True, help="List all paths, not only the first of each kind.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
def join(preview: bool, tree: str, config: Path, everything: bool, as_json: bool) -> None:
    """Show what would happen to TREE if the agent were started on this host.

    TREE is a tree of this host's configuration that is not synced yet. The command compares it with the tree of the
    cluster. It lists which files only one side has, which ones differ, and which version would win. Files that
    the cluster has deleted since they were copied are listed too. It changes nothing on any host.

    Exit status 1: the trees could not be compared.
    \f
    It names the first 20 paths of each kind, or all with `--all` or `--json`. The trees cannot be compared if no node
    answers, if none has this key or this tree, or if the agent runs already.
    """
    if not preview:
        raise click.UsageError("--preview is missing; to join, start the agent: systemctl enable --now l2sync")
    try:
        loaded = load_config(config)
        section = next((one for one in loaded.trees if one.name == tree), None)
        if section is None:
            names = ", ".join(one.name for one in loaded.trees)
            raise Failure(f"{config} has no tree named {tree!r}; its trees: {names}", Code.USAGE)
        found = look(loaded, section)
    except ConfigError as error:
        raise Failure(error.lines, Code.CONFIG) from None
    except CannotPreview as error:
        raise Failure(str(error)) from None
    if as_json:
        say_json(msgspec.json.encode(preview_data(found)), indent=2)
    else:
        say(preview_lines(found, None if everything else _FEW))
        start = "l2sync init --start" if loaded.cluster.uses_udp else "systemctl enable --now l2sync"
        ending = f": {start}" if is_for_service(loaded) or not loaded.cluster.uses_udp else "."
        say(f"Nothing was changed. To merge the trees, start the agent{ending}")


def preview_lines(found: Preview, most: int | None = _FEW) -> Iterator[str]:
    """The text of a preview, with up to ``most`` paths of each kind."""
    tree, (goes, comes) = found.tree, _FATES[found.tree.direction]
    yield f"{tree.name}: {tree.path} on this host, compared with {found.compared_with}'s tree"
    yield f"({', '.join(found.answered)} answered)"
    yield ""
    yield from _kind("only here", found.only_here, goes, most)
    if found.deleted_there:
        yield from _kind(
            "  of these, deleted there", found.deleted_there, "are newer, and will be restored there", most
        )
    if found.narrowed:
        fate = "their directory lets more users in there, so they get a stricter mode"
        yield from _kind("  of these, restricted", found.narrowed, fate, most)
    if found.set_aside:
        yield from _kind("deleted or replaced there", found.set_aside, "will move to .l2sync/aside on this host", most)
    yield from _kind("only there", found.only_there, comes, most)
    if found.going:
        yield from _kind("deleted on one side", found.going, "will be deleted on the other", most)
    yield _line("equal", found.equal)
    content = [one for one in found.differing if one.what != "attributes"]
    yield _line("differing", len(content))
    for one in islice(content, most):
        yield f"    {name_of(one.path) or '.'}"
        yield from (f"        {line}" for line in _outcome(one, tree.direction))
    yield from _more(len(content), most)
    yield from _attributes([one for one in found.differing if one.what == "attributes"], tree.direction, most)
    yield ""
    yield from _notes(found)


def _line(what: str, count: int, fate: str = "") -> str:
    return f"{what:<26} {count:>9,}  {fate}".rstrip()


def _kind(what: str, paths: Sequence[bytes], fate: str, most: int | None) -> Iterator[str]:
    yield _line(what, len(paths), fate if paths else "")
    yield from (f"    {name_of(path)}" for path in islice(paths, most))
    yield from _more(len(paths), most)


def _attributes(alike: Sequence[Differing], direction: str, most: int | None) -> Iterator[str]:
    """Files with the same content but other attributes. Those that differ only in time are just counted."""
    if not alike:
        return
    yield _line("same content", len(alike), "but another owner, mode, time or other attribute")
    told = [(one, _changes(one, direction)) for one in alike]
    some = [f"    {name_of(one.path) or '.'}: {changes}" for one, changes in told if most is None or changes != _TIME]
    yield from islice(some, most)
    yield from _more(len(some), most)
    if len(some) < len(alike):
        yield f"    {'and ' if some else ''}{len(alike) - len(some):,} that differ only in time"


def _changes(one: Differing, direction: str) -> str:
    """The attributes that differ, and which ones win."""
    here, there = one.here, one.there
    parts = [f"mode {here.mode:04o} here, {there.mode:04o} there"] * (here.mode != there.mode)
    if (here.uid, here.gid) != (there.uid, there.gid):
        parts.append(f"owner {_owner(here)} here, {_owner(there)} there")
    if not parts:
        is_timed = here.kind != "dir" and here.mtime_ns != there.mtime_ns  # the time of a directory does not count
        return _TIME if is_timed else "extended attributes"
    wins = "each host keeps its own" if direction == "send" else "yours wins" if one.winner == "here" else "theirs wins"
    return f"{'; '.join(parts)}: {wins}"


def _more(count: int, most: int | None) -> Iterator[str]:
    if most is not None and count > most:
        yield f"    and {count - most:,} more: see --all"


def _outcome(one: Differing, direction: str) -> tuple[str, ...]:
    """Which version wins, and what happens to the other."""
    here, there = _version(one.here), f"{_version(one.there)}, by {printable(one.there.author)}"
    if direction == "send":
        return f"this host keeps yours, and sends it: {here}", f"the other hosts have: {there}"
    wins, loses = (here, there) if one.winner == "here" else (there, here)
    whose, other = ("yours", "theirs") if one.winner == "here" else ("theirs", "yours")
    fate = (
        "moves to .l2sync/aside" if direction == "receive" else "becomes a conflict copy" if one.copy else "is replaced"
    )
    return f"{whose} wins: {wins}", f"{other} {fate}: {loses}"


def _version(one: Version) -> str:
    what = amount(one.size) if one.kind == "file" else _KINDS.get(one.kind, "a special file")
    return f"{date_time(one.mtime_ns)}, {what}, {one.mode:04o} {_owner(one)}"


def _owner(one: Version) -> str:
    return printable(one.owner) or f"{one.uid}:{one.gid}"


def _notes(found: Preview) -> Iterator[str]:
    """Reasons why the preview may be incomplete or change."""
    if found.state_lost and found.only_here:
        name = found.tree.name
        yield f"This host has lost its index of {name}, so the files that only it has are held until you decide:"
        yield f"l2sync approve {name} sends them to the other hosts, l2sync restore {name} moves them to .l2sync/aside."
    if found.partial_source:
        yield f"{printable(found.compared_with)} has only a part of the tree, so hosts that are away may have more."
    arriving = (*found.only_there, *(difference.path for difference in found.differing))
    if any(path.rpartition(b"/")[2] == b".l2syncignore" for path in arriving):
        yield "The other hosts have ignore files that this preview has not read. What they ignore is left as it is."
    if found.changing:
        yield "The tree is changing on the other hosts, so this preview may be out of date."
    if found.not_told:
        yield f"{found.not_told:,} paths on the other hosts are too long to be sent, and are not counted."
    for path, why in islice(found.not_looked_at.items(), _FEW):
        yield f"{name_of(path)}: not compared: {printable(why)}"
    yield from _more(len(found.not_looked_at), _FEW)


def preview_data(found: Preview) -> dict[str, object]:
    """A preview for JSON."""
    data = {name: getattr(found, name) for name in found.__struct_fields__ if name != "tree"}
    for name in ("only_here", "only_there", "deleted_there", "going", "set_aside", "narrowed"):
        data[name] = [display_path(path) for path in data[name]]
    data["differing"] = [msgspec.structs.asdict(one) | {"path": display_path(one.path)} for one in found.differing]
    data["not_looked_at"] = {display_path(path): why for path, why in found.not_looked_at.items()}
    return {"tree": found.tree.name, "path": found.tree.path, **data}
