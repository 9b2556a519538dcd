"""Renders transfers: their progress, and their files."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec.structs import astuple

from l2sync.schema.status import TreeInfo
from l2sync.schema.wording import amount, headway

from .layout import Block, Table, Text

_MAX_FILES = 5
_NUMBERS = ("done", "share", "rate", "time left")


def transfers(trees: Sequence[TreeInfo], verbose: bool = False) -> Iterator[Block]:
    """The progress of each tree that has a transfer, then the first pending files. Each block follows a blank line."""
    if moving := {tree.name: tree.progress for tree in trees if tree.progress is not None}:
        table = Table("transfers", ("tree", *_NUMBERS), _NUMBERS)
        for name, progress in moving.items():
            table.add_row(Text(name), *headway(*astuple(progress)))
        yield from (Text(), table)
    for tree in trees:
        if files := tree.pending_files[: None if verbose else _MAX_FILES]:
            more = " (more: status -v)" if len(files) < len(tree.pending_files) else ""
            table = Table(f"{tree.name}: next files{more}", ("state", "from", "size", "path"), ("size",))
            for file in files:
                table.add_row(file.state, Text(file.source), amount(file.size), Text(file.path))
            yield from (Text(), table)
