"""Decides which paths are ignored: the agent's own directory, and what the patterns of the tree and of its options
match.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from functools import lru_cache, partial

from l2sync.modtree import PRIVATE, ROOT, Kind, TreePath, ancestors, directories_above, is_too_long, name, parent
from l2sync.modtree.exclude_rules import ExcludeRules
from l2sync.modtree.ignore_rules import NO_RULES, IgnoreRules
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.pattern_mistakes import mistakes_in
from l2sync.modtree.patterns import MOST_BYTES, Pattern, read_patterns
from l2sync.modtree.rule_set import Rules
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.openat import DIRECTORY, NOT_THERE
from l2sync.store.fs.tree_root import Beneath

from .ignore_file import FILE, IgnoreFile, Memory, Obeyed
from .nested_files import Above, NestedIgnoreFiles
from .removal_delay import RemovalDelay

_MOST_WARNINGS = 10
_FILE_NAME = os.fsdecode(FILE)
_CONFIGURATION = "the configuration"
_CROWDED = f"with the files above it, it has more than {MOST_BYTES:,} bytes of patterns"
_MOST_SETS = 8
"""Number of compiled rule sets that are kept, for directories with ignore files above them."""


class IgnoreMatcher:
    """The patterns in force. Scans ask it directly, and the node gets them by `take_news`.

    The patterns of the configuration come after those of the tree's files, which can't cancel them. Any thread may ask.
    """

    def __init__(
        self,
        patterns: Iterable[str] = (),
        obeyed: Obeyed = "root",
        memory: Memory | None = None,
        exclude: Iterable[str] = (),
        withheld: Collection[TreePath] = (),
        roots: Sequence[str] = (),
    ) -> None:
        self._roots = roots
        self.exclude = ExcludeRules(exclude)
        """The paths that this host does without. They count as ignored, and are never expendable."""
        self._memory = memory
        self.removals = RemovalDelay()
        """The files whose removed patterns still apply."""
        self.private: frozenset[TreePath] = frozenset()
        """The agent's private directories on file systems that are mounted within the tree."""
        self.warnings: tuple[str, ...] = ()
        """Warnings for people: lines that are skipped, and files that don't count."""
        self.met = False
        """Whether a scanned directory had other patterns than were known. The reader resets it."""
        self._frozen: tuple[tuple[int, bool], IgnoreRules] | None = None
        """The last result of `in_force`, with the revision of the nested files, and whether a removal waited."""
        self._reported: IgnoreRules | None = None
        self.configure(patterns, obeyed, withheld)

    def configure(self, patterns: Iterable[str], obeyed: Obeyed, withheld: Collection[TreePath] = ()) -> None:
        """Set the patterns of the configuration, and which of the tree's own files count.

        ``withheld``: the agent's own files. Their patterns stop scans only, so that a peer's change is refused aloud.
        """
        self._withheld = withheld
        self._configured, self._misconfigured = read_patterns(b"\n".join(map(os.fsencode, patterns)))
        self._file = IgnoreFile(obeyed, self._memory)
        self._nested = NestedIgnoreFiles(obeyed, self._memory, self.removals, self._roots)
        self._anybodys = obeyed == "any"
        self._compile()
        self._warn()

    def refresh(self, beneath: Beneath, paths: Iterable[TreePath] | None = None) -> bool:
        """Read the tree's ignore files again. Returns whether the patterns have changed.

        ``paths``: paths that will be scanned, which may include ignore files; None: read all known files. Files that
        can't be read, or don't count, change nothing. Raises sqlite3.Error, and as `IgnoreFile.refresh` does for
        the root's file.
        """
        text, due = self._file.text, self.removals.due()
        try:
            changed = self._file.refresh(beneath.fd, partial(self.removals.text_in_force, ROOT))
        except BlockingIOError:
            if self._memory is not None:  # else no scan follows
                raise
            changed = False
        if self._file.text != text:
            self._compile()
        if paths is None:
            places = self._nested.places
        else:
            named = {parent(path) for path in paths if path.endswith(FILE) and name(path) == FILE}
            places = sorted((named | due) - {ROOT})
        hidden: dict[TreePath, bool] = {ROOT: False}
        for place in places:
            for directory in reversed((place, *ancestors(place))):
                if directory not in hidden:
                    hidden[directory] = hidden[parent(directory)] or self(directory, True)
            if not hidden[place]:
                changed |= self._read_in(place, beneath)
        for place in due & self.removals.due() if due else ():  # its file doesn't count now, or can't be read
            self.removals.forget(place)
        self._nested.remember()
        self._warn()
        return changed

    def in_force(self) -> IgnoreRules:
        """The patterns as they are now. Only for the tree's thread.

        Lost patterns stop all scans, but ignore nothing: the tree would forget all of its entries.
        """
        if self._file.is_unknown:
            return NO_RULES
        state = self._nested.revision, bool(self.removals)
        if self._frozen is None or self._frozen[0] != state:
            (texts, above), rules_of = self._nested.frozen(), self._set
            if lines := [pattern.line for pattern in self._alone.patterns]:
                texts[ROOT] = b"\n".join(lines)
            rules = IgnoreRules(
                texts, lambda directory: rules_of(above(directory)), self._withheld, bool(self.removals)
            )
            self._frozen = state, rules
        return self._frozen[1]

    def take_news(self, scanned: Collection[TreePath] | None) -> IgnoreRules | None:
        """`in_force` after a scan of these paths (None: all), unless that had no ignore file and found no change."""
        rules, before = self.in_force(), self._reported
        self._reported = rules
        return rules if rules is not before or scanned is None or FILE in b"\0".join(scanned) else None

    def approve_deletion(self, path: TreePath) -> str | None:
        """Confirm that an ignore file was deleted. Returns what that means; None if none is missing at this path."""
        if not path or name(path) != FILE:
            return None
        is_missing = self._file.approve_deletion() if path == FILE else self._nested.approve_deletion(parent(path))
        return "its patterns no longer apply on this host" if is_missing else None

    @property
    def has_nested_files(self) -> bool:
        """Whether an ignore file below the root has patterns in force."""
        return self._nested.any_patterns

    def forget(self, deleted: Collection[TreePath]) -> None:
        """These paths are gone, and with them their ignore files. Else those would apply to what peers put there."""
        self.removals.note_deleted(deleted)
        for path in deleted if self._nested.any_patterns else ():
            self._nested.forget(path)
            self.removals.forget(path)

    def note_commit(self, wanted: PackedEntries, applied: PackedEntries, failed: Collection[TreePath]) -> None:
        """End the patterns of the directories that a commit has removed, and keep those of any that it failed to."""
        self.removals.note_deleted(applied.deleted_paths())
        for place in self._removed_places(applied):
            self._nested.forget(place)
            self.removals.forget(place)
        if failed:
            for place in directories_above(failed).union(failed).intersection(self._removed_places(wanted)):
                self._nested.orphan(place)

    def _removed_places(self, entries: PackedEntries) -> list[TreePath]:
        """The directories with an ignore file that these entries delete or replace."""
        at_places = entries.select([path in self._nested for path in entries.paths])
        return [entry.path for entry in at_places if entry.kind is not Kind.DIR]

    def remember(self) -> None:
        """Store the patterns that a scan has found, and update the warnings. Raises sqlite3.Error."""
        if self._nested.remember():
            self._warn()

    def _read_in(self, place: TreePath, beneath: Beneath) -> bool:
        try:
            directory = beneath.open(place, DIRECTORY)
        except OSError as error:
            if error.errno in NOT_THERE:
                self._nested.forget(place)
                self.removals.forget(place)
            return False
        with opened(directory), suppress(BlockingIOError):  # the file's own scan is deferred, and comes here again
            return self.meet(place, directory)
        return False

    def meet(self, place: TreePath, directory: int) -> bool:
        """Read the ignore file of a directory that is being scanned. Returns whether its patterns have changed.

        Raises BlockingIOError if they are unknown because of a lease. The directory has to be deferred then.
        """
        changed = self._nested.meet(place, directory)
        self.met |= changed
        return changed

    def __call__(self, path: TreePath, directory: bool) -> bool:
        """Whether this path is ignored. The caller must ask about the directories above it."""
        if path == PRIVATE or path.startswith(PRIVATE + b"/") or path in self.private:
            return True
        if self.exclude.text and self.exclude(path):
            return True
        rules = self._rules(path)
        return bool(rules.patterns) and rules.ignores(path, directory)

    def has_rules_for(self, path: TreePath, names: Iterable[bytes]) -> bool:
        """Whether a pattern may match one of these names in the directory of this path."""
        rules = self._rules(path)
        return bool(self.exclude.text or (rules.patterns and rules.may_match(b"/".join(names))))

    def why(self, path: TreePath, directory: bool) -> str | None:
        """The pattern that ignores a path or a directory above it, and where it is written; None if none does."""
        if self.exclude and (pattern := self.exclude.why(path)) is not None:
            return f"{pattern} in the setting exclude"
        parts = path.split(b"/")
        for count in range(1, len(parts) + 1):
            place = TreePath(b"/".join(parts[:count]))
            below = directory or count < len(parts)
            if self(place, below):
                return self._pattern(place, below)
        return None

    def _pattern(self, path: TreePath, directory: bool) -> str:
        rules = self._rules(path)
        at = rules.last(path, directory)
        if at is None or path == PRIVATE or path in self.private:
            return "the agent's own directory"
        pattern = rules.patterns[at]
        where = _CONFIGURATION if at >= len(rules.patterns) - len(self._configured) else _place(pattern.place)
        return f"{_shown(pattern.line)} in {where}"

    def expendable(self, path: TreePath, directory: bool) -> bool:
        """Whether this path is ignored, and may be removed together with its directory."""
        if path == PRIVATE or path in self.private or self.exclude(path) or not self(path, directory):
            return False
        rules = self._rules(path)
        at = rules.last(path, directory)
        return at is not None and rules.patterns[at].expendable

    def any_above(self, path: TreePath) -> bool:
        """Whether a directory above the path is ignored."""
        may_match = self._alone.patterns and self._alone.may_match_above(path.rpartition(b"/")[0])
        if not (may_match or self._nested.any_patterns or self.private or self.exclude.text):
            return path.startswith(PRIVATE + b"/")
        at = path.find(b"/")
        while at >= 0:
            if self(TreePath(path[:at]), True):
                return True
            at = path.find(b"/", at + 1)
        return False

    def _rules(self, path: TreePath) -> Rules:
        """The rules for a path: those of the ignore files above it, and of the configuration."""
        return self._set(self._nested.above(parent(path))) if self._nested.any_patterns else self._alone

    def _compile(self) -> None:
        first, self._bad = read_patterns(self._file.text)
        self._mistakes = mistakes_in(self._file.text, self._roots)
        alone = self._alone = self._joined(first)
        self._frozen = None

        @lru_cache(_MOST_SETS)
        def joined(above: Above) -> Rules:
            nested = (one.below(place) for place, text in above for one in read_patterns(text)[0])
            return self._joined([*first, *nested])

        self._set: Callable[[Above], Rules] = lambda above: joined(above) if above else alone

    def _joined(self, own: list[Pattern]) -> Rules:
        """Join patterns into one rule set. The last match decides, as in git: that of the file nearest to the path."""
        if self._anybodys:
            own = [one._replace(expendable=False) for one in own]  # root removes nothing because a user's file says so
        return Rules(own + self._configured)

    def _warn(self) -> None:
        nested = self._nested
        told = [] if self._file.trouble is None else [f"{_FILE_NAME}: {self._file.trouble}"]
        told += [f"{_place(place)}: {trouble}" for place, trouble in sorted(nested.troubles.items())]
        told += [f"{_place(place)}: it is not used: {_CROWDED}" for place in nested.beyond]
        lines = [(_CONFIGURATION, *fault) for fault in self._misconfigured]
        lines += [(_place(ROOT), *fault) for fault in self._bad]
        lines += [(_place(place), *fault) for place, faults in sorted(nested.bad.items()) for fault in faults]
        told += [f"{where}, line {at}: {_shown(line[:80])} is skipped: {why}" for where, at, line, why in lines]
        mistakes = [(ROOT, self._mistakes), *sorted(nested.mistakes.items())]
        told += [f"{_place(place)}, {mistake}" for place, found in mistakes for mistake in found]
        more = len(told) - _MOST_WARNINGS
        self.warnings = (*told[:_MOST_WARNINGS], *([f"and {more:,} more"] if more > 0 else []))


def matcher(patterns: Iterable[str]) -> Callable[[TreePath, bool], bool]:
    """Make a function that says whether patterns match a path, or a directory above it.

    Its arguments: the path, and whether it is a directory.
    """
    rules = Rules(read_patterns(b"\n".join(map(os.fsencode, patterns)))[0])

    @lru_cache(4096)
    def covers(directory: TreePath) -> bool:
        return any(rules.ignores(place, True) for place in (directory, *ancestors(directory)) if place)

    return lambda path, directory: rules.ignores(path, directory) or covers(parent(path))


class IgnoredDirectories:
    """Says whether a directory is ignored, and reports to its listeners when that changes. For watchers."""

    def __init__(self, ignore: IgnoreMatcher) -> None:
        self._ignore = ignore
        self._listeners: list[Callable[[], None]] = []

    def __call__(self, path: TreePath) -> bool:
        """Whether the directory, or one above it, is ignored, or its path is too long."""
        return is_too_long(path) or self._ignore(path, True) or self._ignore.any_above(path)

    def listen(self, listener: Callable[[], None]) -> None:
        """Call ``listener`` when the patterns have changed, in the thread that notices it."""
        self._listeners.append(listener)

    def unlisten(self, listener: Callable[[], None]) -> None:
        """Remove a listener."""
        self._listeners.remove(listener)

    def hide(self, private: frozenset[TreePath]) -> None:
        """Ignore the agent's private directories on file systems that are mounted within the tree, and no others."""
        if private != self._ignore.private:
            self._ignore.private = private
            self.changed()

    def changed(self) -> None:
        """Call the listeners: the patterns have changed."""
        for listener in list(self._listeners):
            listener()


def _place(directory: TreePath) -> str:
    """The ignore file of a directory, as shown to people."""
    return _shown(directory + b"/" if directory else b"") + _FILE_NAME


def _shown(line: bytes) -> str:
    return line.decode(errors="backslashreplace")
