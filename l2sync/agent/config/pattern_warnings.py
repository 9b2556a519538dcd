"""Warnings about a tree's patterns that are valid, but probably don't mean what was intended."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import suppress

from l2sync.base.display_path import display_path
from l2sync.modtree.pattern_mistakes import Mistake, find_mistake, mistakes_in
from l2sync.modtree.patterns import read_patterns
from l2sync.store.fs.descriptor import opened
from l2sync.store.ignore.ignore_file import IgnoreFile
from l2sync.store.ignore.root_paths import root_paths

from .errors import Fault
from .file import Config, TreeSection

PATTERN_KEYS = ("ignore", "exclude", "brake_ignore")
_MAX_NAMED = 10
"""The most warnings about one list."""


def pattern_warnings(config: Config) -> list[Fault]:
    """The warnings about the patterns in the configuration."""
    return [
        Fault(config.file, f"tree[{number}].{key}", reason, remedy, fatal=False)
        for number, tree in enumerate(config.trees, 1)
        for key, reason, remedy in _found(tree)
    ]


def status_warnings(tree: TreeSection) -> tuple[str, ...]:
    """The same for one tree, as its status and the log have them."""
    return tuple(f"{key}: {reason}; {remedy}" for key, reason, remedy in _found(tree))


def corrected_patterns(tree: TreeSection, key: str) -> tuple[str, ...]:
    """A list of patterns as it was probably meant."""
    roots = root_paths(tree.path)
    found = ((pattern, _mistake(pattern, roots)) for pattern in getattr(tree, key))
    return tuple(line for pattern, mistake in found for line in (mistake.meant if mistake else [pattern]))


def ignore_file_warnings(tree: TreeSection) -> list[str]:
    """The faulty and the mistaken lines in the ignore file of a tree's root, as the status has them."""
    file = IgnoreFile(tree.ignore_file)
    with suppress(OSError), opened(os.open(tree.path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)) as root:
        file.refresh(root)
    skipped = read_patterns(file.text)[1][:_MAX_NAMED]
    sentences = [f"line {number}: {display_path(line[:80])} is skipped: {why}" for number, line, why in skipped]
    return [f".l2syncignore, {warning}" for warning in (*sentences, *mistakes_in(file.text, root_paths(tree.path)))]


def _found(tree: TreeSection) -> Iterator[tuple[str, str, str]]:
    roots = root_paths(tree.path)
    for key in PATTERN_KEYS:
        found = [(pattern, mistake) for pattern in getattr(tree, key) if (mistake := _mistake(pattern, roots))]
        yield from ((key, f"'{pattern}' {mistake.reason}", mistake.remedy) for pattern, mistake in found[:_MAX_NAMED])


def _mistake(pattern: str, roots: Sequence[str]) -> Mistake | None:
    if not pattern.startswith("#"):
        return find_mistake(pattern, roots) if pattern.strip() else None
    is_pattern = "*" in pattern and " " not in pattern
    return Mistake("is a comment, and matches no path", (f"\\{pattern}",)) if is_pattern else None
