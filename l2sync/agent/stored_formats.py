"""Checks the versions of all that an agent has stored, before anything is opened, migrated or written."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

from l2sync.base.formats import LaterFormat
from l2sync.quorum import log_store
from l2sync.store import INDEX_FORMAT, index_place

from .config.errors import Fault
from .config.file import Config
from .control import change_log, event_journal
from .host.attendance import HEARD
from .host.join_marks import join_file
from .host.key_steps import KEY_STEPS
from .host.known_peers import KNOWN_PEERS
from .host.machine_identity import MACHINE
from .host.node_ids import BANS, NODES
from .host.state_file import StateFile, later_format_fault


def format_faults(config: Config) -> Iterator[Fault]:
    """A fault for each file in the state directory that a later release has written."""
    for path, check_version in _stored(config):
        try:
            check_version()
        except LaterFormat as error:
            yield later_format_fault(path, error)


def _stored(config: Config) -> Iterator[tuple[Path, Callable[[], None]]]:
    state_dir = Path(config.node.state_dir)
    files: list[StateFile[Any]] = [MACHINE, NODES, BANS, HEARD, KEY_STEPS, KNOWN_PEERS]
    for file in files + [join_file(tree.name) for tree in config.trees]:
        yield state_dir / file.name, partial(file.check_version, state_dir)
    indexes = [index_place(state_dir, tree.name, by_name) for tree in config.trees for by_name in (False, True)]
    for path, check_version in (
        (state_dir / log_store.NAME, log_store.FORMAT.check_version),
        (state_dir / event_journal.FILE_NAME, event_journal.FORMAT.check_version),
        *((path, change_log.check_version) for path in change_log.files(state_dir)),
        *((path, INDEX_FORMAT.check_version) for path in indexes),
    ):
        yield path, partial(check_version, path)
