"""The files that say whether a tree has yet to join the cluster's (decision 72). Earlier releases ignore them.

`l2sync init --invite` and `l2sync tree add` write a random token for each tree beside the configuration, whose
``state_dir`` may still be edited. The agent can't write there. It keeps the last token that it has seen beside the
index, with the `JoinMark`.
"""

from __future__ import annotations

import dataclasses
import secrets
from collections.abc import Iterable
from pathlib import Path

import msgspec

from l2sync.agent.config.errors import ConfigError, Fault
from l2sync.base.formats import JsonFormat, LaterFormat
from l2sync.modtree.exclude_rules import ExcludeRules
from l2sync.node.api import JoinMark, RememberJoin, TreeSetup
from l2sync.node.api.settings import JoinRecord

from .state_file import StateFile, later_format_fault, warn_unreadable


class _State(msgspec.Struct, frozen=True):
    """``last_in_sync_s``: what the tree's index said when the mark was set."""

    token: str = ""
    mark: JoinMark | None = None
    last_in_sync_s: int | None = None
    record: JoinRecord | None = None
    exclude: tuple[str, ...] = ()
    """The setting at the last start."""


_STATE = JsonFormat("the mark of a joining tree", _State)
_TOKENS = JsonFormat("the list of invited trees", dict[str, str])


def join_file(tree: str) -> StateFile[_State]:
    """The file of a tree's mark, relative to the state directory."""
    return StateFile(f"trees/{tree}.join", _STATE)


def _tokens_file(config: Path) -> StateFile[dict[str, str]]:
    return StateFile(f"{config.name}.invited", _TOKENS)


def _tokens(config: Path) -> dict[str, str]:
    file = _tokens_file(config)
    try:
        return file.load(config.parent) or {}
    except (LaterFormat, ValueError) as error:
        remedy = "remove it, and repeat l2sync init --invite if this host has not joined yet"
        raise ConfigError([Fault(str(config.parent / file.name), "", str(error), remedy)]) from None


def mark_invited(config: Path, trees: Iterable[str]) -> None:
    """Have these trees of a configuration join at the agent's next start. Raises OSError, ConfigError."""
    if new := {tree: secrets.token_hex(8) for tree in trees}:
        _tokens_file(config).save(config.parent, _tokens(config) | new)


def unmark_invited(config: Path, tree: str) -> None:
    """Remove the token that an earlier tree of this name has left. Raises OSError, ConfigError."""
    tokens = _tokens(config)
    if tokens.pop(tree, None) is not None:
        _tokens_file(config).save(config.parent, tokens)


def clear_invited(config: Path) -> None:
    """Remove the tokens that an earlier configuration of this name has left. Raises OSError."""
    (config.parent / _tokens_file(config).name).unlink(missing_ok=True)


def is_joining(config: Path, state_dir: Path, tree: str) -> bool:
    """Whether a tree will begin with a first merge, even if it has an index. Raises OSError, ConfigError."""
    state = _load(state_dir, tree)
    return state.mark is not None or _tokens(config).get(tree, state.token) != state.token


def load_join_mark(config: Path, state_dir: Path, setup: TreeSetup) -> TreeSetup:
    """Add a tree's mark and record to what its index says. A new token sets the mark. Raises OSError, ConfigError."""
    tree, last_in_sync_s = setup.name, setup.last_in_sync_s
    state = stored = _load(state_dir, tree)
    if (token := _tokens(config).get(tree, state.token)) != state.token:
        state = _State(token, JoinMark.EXPECTED, last_in_sync_s)
    elif state.mark is not None and last_in_sync_s not in (None, state.last_in_sync_s):
        state = _State(token)  # an earlier release has synced the tree meanwhile
    if state.mark is None and not setup.lost and not setup.exclude.includes(ExcludeRules(stored.exclude)):
        # Files at paths that were excluded may be outdated, so they must not beat the cluster's (decision 150).
        state = _State(token, JoinMark.POSSIBLE, last_in_sync_s, JoinRecord(()))
    state = msgspec.structs.replace(state, exclude=setup.exclude.patterns)
    if state != stored:
        join_file(tree).save(state_dir, state)
    return dataclasses.replace(setup, join=state.mark, join_record=state.record)


def save_join_mark(state_dir: Path, effect: RememberJoin) -> None:
    """Write a tree's mark durably. Raises OSError."""
    stored = _load(state_dir, effect.tree)
    state = _State(stored.token, effect.mark, effect.last_in_sync_s, effect.record, stored.exclude)
    join_file(effect.tree).save(state_dir, state)


def _load(state_dir: Path, tree: str) -> _State:
    file = join_file(tree)
    try:
        return file.load(state_dir) or _State()
    except LaterFormat as error:
        raise ConfigError([later_format_fault(state_dir / file.name, error)]) from None
    except ValueError as error:
        warn_unreadable(state_dir / file.name, str(error), "the tree is compared with the cluster's before it is sent")
        return _State(mark=JoinMark.POSSIBLE)
