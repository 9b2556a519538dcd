"""The directories that `l2sync init` has found or made for its trees, where users could replace them (decision 155).

They are noted beside the configuration, whose ``state_dir`` may still be edited. Earlier releases ignore the file.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from l2sync.base.formats import JsonFormat, LaterFormat
from l2sync.store.root.root_identity import RootId

from .config.errors import ConfigError, Fault
from .config.file import Config, TreeSection
from .config.writers import who_changes
from .host.state_file import StateFile
from .tree_state import IntendedRoot, expect_root, index_files

_FORMAT = JsonFormat("the list of the trees' roots", dict[str, RootId])


def save_intended_roots(config: Path, roots: Mapping[str, IntendedRoot], is_new: bool) -> None:
    """Note roots by their paths. Earlier notes stay, unless the configuration is new. Raises OSError, ConfigError."""
    if is_new:
        (config.parent / _file(config).name).unlink(missing_ok=True)
    known = _load(config)
    exposed = [path for path in roots if path not in known and _is_exposed(path)]
    if exposed:
        _file(config).save(config.parent, known | {path: roots[path].identity() for path in exposed})


def apply_intended_root(config: Config, tree: TreeSection) -> None:
    """Make a new tree's index for the noted root, if there is one. Raises OSError, sqlite3.Error, ConfigError."""
    is_new = not any(file.exists() for file in index_files(config, tree.name))
    if is_new and (root := _load(Path(config.file)).get(tree.path)) is not None:
        expect_root(config, tree, root)


def _is_exposed(path: str) -> bool:
    try:
        return who_changes(path) is not None
    except OSError:  # a user may have moved it away just now
        return True


def _file(config: Path) -> StateFile[dict[str, RootId]]:
    return StateFile(f"{config.name}.roots", _FORMAT)


def _load(config: Path) -> dict[str, RootId]:
    try:
        return _file(config).load(config.parent) or {}
    except (LaterFormat, ValueError) as error:
        remedy = "check that each tree's path leads to the right directory, and remove this file"
        raise ConfigError([Fault(str(config.parent / _file(config).name), "", str(error), remedy)]) from None
