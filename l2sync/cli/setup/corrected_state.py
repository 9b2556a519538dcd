"""Adapts the state directory of a host that has met nobody to corrected names and paths."""

from __future__ import annotations

import itertools
import os
import sqlite3
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from l2sync.agent.config.errors import ConfigError
from l2sync.agent.config.file import Config, TreeSection
from l2sync.agent.host.instance_lock import only_agent
from l2sync.agent.host.join_marks import is_joining, join_file, mark_invited
from l2sync.agent.host.node_ids import NODES
from l2sync.agent.preview import has_index
from l2sync.agent.tree_state import has_marker, index_files, is_root_of, reset_state
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.output import say
from l2sync.cli.base.systemctl import systemctl

from .corrections import has_met_others
from .first_start import UNIT, is_service_active


@contextmanager
def corrected_state(old: Config, new: Config, stop_service: bool) -> Iterator[None]:
    """Adapt the state for a block that writes the configuration, and undo that if the block fails. Raises Failure."""
    state_dir, file = Path(old.node.state_dir), Path(old.file)
    with ExitStack() as undo:
        if stop_service and is_service_active():
            systemctl("stop", "--", UNIT)
            undo.callback(systemctl, "start", "--", UNIT)
        try:
            renamed = {one.name: to.name for one, to in zip(old.trees, new.trees, strict=True) if one.name != to.name}
            joining = [name for former, name in renamed.items() if is_joining(file, state_dir, former)]
            indexed = [tree for tree in new.trees if tree.name not in renamed.values() and has_index(old, tree)]
            if moves := [move for move in _moves(old, new) if move[0].exists()]:
                with only_agent(state_dir, old.file):
                    if has_met_others(old):
                        raise Failure(
                            "this host has just reached another one; to change names or paths now, use l2sync config"
                        )
                    for source, target in moves:
                        undo.callback(source.rename(target).rename, source)
            mark_invited(file, joining)
        except ConfigError as error:
            lines = ["to correct a name or a path, stop the agent, or add --start", *error.lines]
            raise Failure(lines, Code.CONFIG) from None
        except OSError as error:
            raise Failure(f"{error.filename}: {error.strerror}") from None
        yield
        undo.pop_all()
    for tree in indexed:
        if has_marker(tree.path) and not has_index(new, tree):
            _adopt_used_root(new, tree)


def _adopt_used_root(config: Config, tree: TreeSection) -> None:
    """Have a root with an earlier marker join like a new one. It would count as one that has lost its state."""
    try:
        with only_agent(Path(config.node.state_dir), config.file):
            reset_state(config, tree)
    except (ConfigError, OSError, sqlite3.Error) as error:
        say(f"warning: the files in {tree.path} may wait for l2sync approve {tree.name}: {error}", err=True)


def _moves(old: Config, new: Config) -> Iterator[tuple[Path, Path]]:
    state_dir = Path(old.node.state_dir)
    if old.node.name != new.node.name:  # or the former name would count as another host
        yield _aside(state_dir / NODES.name)
    for before, after in zip(old.trees, new.trees, strict=True):
        if before.name != after.name:
            yield from map(_aside, [*index_files(old, after.name), state_dir / join_file(after.name).name])
            yield from zip(index_files(old, before.name), index_files(old, after.name), strict=True)
        elif before.path != after.path and not is_root_of(old, before.name, after.path):
            # Unless the directory was moved, the index would take the new root for a disk that is not mounted.
            yield from map(_aside, index_files(old, before.name))


def _aside(file: Path) -> tuple[Path, Path]:
    names = (Path(f"{file}.former{number}") for number in itertools.count(1))
    return file, next(name for name in names if not os.path.lexists(name))
