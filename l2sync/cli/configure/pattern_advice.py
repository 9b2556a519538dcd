"""The warnings of `l2sync config set` and `l2sync tree add` about a list of patterns, each with its command."""

from __future__ import annotations

from collections.abc import Sequence

from l2sync.agent.config.file import TreeSection
from l2sync.agent.config.pattern_warnings import PATTERN_KEYS, corrected_patterns, status_warnings
from l2sync.agent.config.shared_settings import add_command, set_command
from l2sync.agent.config.work_files import WORK_FILES
from l2sync.cli.base.output import say


def key_warnings(tree: TreeSection, key: str) -> list[str]:
    """The warnings about the mistaken patterns of one key."""
    return [f"warning: {warning}" for warning in status_warnings(tree) if warning.startswith(f"{key}: ")]


def advise_on_patterns(tree: TreeSection, key: str, replaced: Sequence[object]) -> None:
    """Warn if a tree's key has mistaken patterns, or has lost all those for work files. ``replaced``: its old list."""
    if key not in PATTERN_KEYS:
        return
    if warnings := key_warnings(tree, key):
        say(
            [*warnings, "To correct it:", f"    {set_command(tree.name, key, corrected_patterns(tree, key))}"], err=True
        )
    patterns = [pattern for pattern in WORK_FILES if not pattern.startswith("#")]
    if key == "ignore" and all(pattern in replaced and pattern not in tree.ignore for pattern in patterns):
        warning = "warning: work files of package managers and editors are not ignored by this list. To ignore them:"
        say([warning, f"    {add_command(tree.name, key, WORK_FILES)}"], err=True)
