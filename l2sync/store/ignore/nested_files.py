"""The ignore files below a tree's root. Each applies to its own directory and all below; the deepest match decides, as
in git.

A scan reads a directory's file before it judges anything in the directory. The last text that counted is stored in the
index, because a path may be judged before its directory is scanned again.
"""

from __future__ import annotations

import base64
import contextlib
import json
import os
from collections.abc import Callable, Mapping, Sequence
from functools import partial

from l2sync.modtree import ROOT, TreePath, ancestors
from l2sync.modtree.pattern_mistakes import mistakes_in
from l2sync.modtree.patterns import MOST_BYTES, read_patterns
from l2sync.native.batch_loops import are_missing

from .ignore_file import FILE, IgnoreFile, Memory, Obeyed
from .removal_delay import RemovalDelay

_KEY = "ignore_files"
MAX_TEXT = 4 << 20
"""Bytes that all ignore files of a tree may have together."""
_MOST_TROUBLES = 100
_MOST_BAD = 20
"""Number of faulty lines that are reported for one file."""

Above = tuple[tuple[TreePath, bytes], ...]
"""The ignore files that apply to a directory, the nearest last: directory and text of each."""


class NestedIgnoreFiles:
    """The patterns in force of all nested ignore files. ``memory``: where they are stored; None: nowhere."""

    def __init__(
        self, obeyed: Obeyed, memory: Memory | None, removals: RemovalDelay, roots: Sequence[str] = ()
    ) -> None:
        self._removals = removals
        self._roots = roots
        self._obeyed = obeyed
        self._memory = memory
        self._files: dict[TreePath, IgnoreFile] = {}
        self._weighed: dict[TreePath, tuple[int, bytes]] = {}
        """For each directory: the size of its patterns (each with the length of the directory's path), and the text.

        Any thread reads it.
        """
        self._bytes = 0
        self.revision = 0
        """Changes whenever the patterns may have."""
        self.troubles: dict[TreePath, str] = {}
        """By directory, why its file doesn't count as it is now."""
        self.bad: dict[TreePath, list[tuple[int, bytes, str]]] = {}
        """By directory, the faulty lines: number, line, reason."""
        self.mistakes: dict[TreePath, list[str]] = {}
        """By directory, the valid lines that were probably meant otherwise, in words."""
        self._beyond: set[TreePath] = set()
        self._unsaved = False
        stored = _unpacked(memory.meta(_KEY) or "{}" if memory is not None else "{}")
        if stored is None:
            self.troubles[ROOT] = "the stored patterns of the files below it were damaged, so these are read again"
            self._unsaved = True
        for place, text in (stored or {}).items():
            if obeyed != "none":
                file = IgnoreFile(obeyed)
                file.text = text
                self._put(place, file)

    @property
    def places(self) -> list[TreePath]:
        """The directories with an ignore file, each after those above it."""
        return sorted(self._files)

    @property
    def beyond(self) -> list[TreePath]:
        """Directories whose file doesn't count, because those above it already have the most patterns that are
        allowed.
        """
        return sorted(self._beyond)

    def meet(self, place: TreePath, directory: int) -> bool:
        """Read the file of an open directory, if there is one.

        Returns whether other patterns are in force than before.
        """
        if (file := self._files.get(place)) is None:
            if self._obeyed == "none" or not _there(directory):
                return False
            file = IgnoreFile(self._obeyed)
        before, trouble = file.text, self.troubles.get(place)
        is_leftover = bool(before) and not _there(directory) and self._lingers(place)
        if is_leftover:
            self.orphan(place)
        counted = len(file.text)
        file.refresh(directory, partial(self._removals.text_in_force, place))
        if place in self._files:
            self._bytes += len(file.text) - counted
        if is_leftover:
            file.trouble = None  # the status names the directory
        if file.text == before and file.trouble == trouble and place in self._files:
            return False
        self.forget(place)
        if self._bytes + len(file.text) > MAX_TEXT:
            file.text = before
            file.trouble = f"all ignore files of this tree together have more than {MAX_TEXT >> 20} MiB"
        if file.text or (file.trouble is not None and len(self.troubles) < _MOST_TROUBLES):
            self._put(place, file)
        return file.text != before

    def __contains__(self, place: TreePath) -> bool:
        return place in self._files

    def orphan(self, place: TreePath) -> None:
        """As `IgnoreFile.orphan`, for the file of a directory."""
        file = self._files[place]
        counted = len(file.text)
        file.orphan()
        self._bytes += len(file.text) - counted
        self._unsaved |= len(file.text) != counted
        self._removals.forget(place)

    def _lingers(self, place: TreePath) -> bool:
        return self._memory is not None and (entry := self._memory.entry(place)) is not None and entry.lingers

    def _put(self, place: TreePath, file: IgnoreFile) -> None:
        self._files[place] = file
        self._bytes += len(file.text)
        good, bad = read_patterns(file.text)
        if good:
            self._weighed[place] = sum(len(place) + len(one.line) for one in good), file.text
        if bad:
            self.bad[place] = bad[:_MOST_BAD]
        if mistakes := mistakes_in(file.text, [f"{root}/{os.fsdecode(place)}" for root in self._roots]):
            self.mistakes[place] = mistakes
        if file.trouble is not None:
            self.troubles[place] = file.trouble
        self._unsaved = True
        self.revision += 1

    def approve_deletion(self, place: TreePath) -> bool:
        """As `IgnoreFile.approve_deletion`, for the file of a directory."""
        return place in self._files and self._files[place].approve_deletion()

    def forget(self, place: TreePath) -> None:
        """Forget a directory's file."""
        if (file := self._files.pop(place, None)) is not None:
            self._bytes -= len(file.text)
            self.revision += 1
            self._unsaved = True
        for known in (self._weighed, self.troubles, self.bad, self.mistakes):
            known.pop(place, None)
        self._beyond.discard(place)

    @property
    def any_patterns(self) -> bool:
        """Whether `above` may return anything."""
        return bool(self._weighed)

    def above(self, directory: TreePath) -> Above:
        """The ignore files that apply to what is in a directory.

        They have at most `MOST_BYTES` of patterns, which bounds the cost of a path.
        """
        return _above(self._weighed, self._beyond, directory)

    def frozen(self) -> tuple[dict[TreePath, bytes], Callable[[TreePath], Above]]:
        """The texts by directory, and `above` as it is now."""
        weighed = dict(self._weighed)
        return {place: text for place, (_, text) in weighed.items()}, partial(_above, weighed, set())

    def remember(self) -> bool:
        """Store the patterns in force for the next start.

        Returns whether there was anything new. Raises what the memory raises.
        """
        news = self._unsaved
        if news and self._memory is not None:
            known = {_text(place): _text(file.text) for place, file in self._files.items() if file.text}
            self._memory.set_meta(_KEY, json.dumps(known))
        self._unsaved = False
        return news


def _above(weighed: Mapping[TreePath, tuple[int, bytes]], beyond: set[TreePath], directory: TreePath) -> Above:
    """See `NestedIgnoreFiles.above`. The directories whose files are left out are added to ``beyond``."""
    found, left = list[tuple[TreePath, bytes]](), MOST_BYTES
    for place in reversed((directory, *ancestors(directory))) if weighed else ():
        cost, text = weighed.get(place, (0, b""))
        if cost > left:
            beyond.add(place)
        elif cost:
            left -= cost
            found.append((place, text))
    return tuple(found)


def _there(directory: int) -> bool:
    """Whether the directory has an ignore file, or anything of that name."""
    return not are_missing(directory, [FILE])[0]


def _text(raw: bytes) -> str:
    return base64.b64encode(raw).decode()


def _unpacked(remembered: str) -> dict[TreePath, bytes] | None:
    with contextlib.suppress(ValueError, AttributeError, TypeError):  # this value is damaged in the index
        known = json.loads(remembered)
        return {TreePath(base64.b64decode(place)): base64.b64decode(text) for place, text in known.items()}
    return None
