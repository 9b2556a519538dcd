"""Finds the paths at which a peer differs from this host, by a depth-first walk down both Merkle trees.

It enters only the parts whose digests differ, and no directory that one side lacks. The peer keeps no state.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from msgspec.structs import replace

from l2sync.base.display_path import display_path
from l2sync.modtree import InvalidPath, Kind, TreePath, ancestors, covers, join_path, steps, tree_path
from l2sync.node.base.subtree_query import MAX_PREFIX
from l2sync.schema.status import Cause, Difference

from .diff_side import (
    ASPECTS,
    IN_TRANSFER,
    MAX_PAGE_SIZE,
    MAX_PLACES,
    MAX_TEXT,
    CannotCompare,
    DiffCall,
    DiffSide,
    Listing,
    Page,
    Sketch,
    as_said_by,
)

_PLACES_PER_PATH = 50
_MIN_PLACES = 2000
"""A walk visits at most so many places, and `_PLACES_PER_PATH` for each path that it may list."""
_PENDING = Cause("pending", "not synced yet; neither host reports a problem")
_MALFORMED = "its reply is malformed"
_Place = tuple[TreePath, str | None]


@dataclass(slots=True)
class DiffWalk:
    """One comparison of the host ``own`` with ``peer``, at and below ``top``. It ends after ``limit`` differences.

    Send each `next_call` to the peer, and pass its reply to `take`.
    """

    tree: str
    tag: int
    own: str
    peer: str
    top: TreePath
    limit: int
    unscanned: list[str] = field(default_factory=list)
    """Sentences on the hosts whose disks may have changes that the comparison has not seen."""
    is_known: bool = False
    """Whether either host has anything at ``top``, be it a tombstone."""
    _stack: list[_Place] = field(default_factory=list)
    _asked: list[_Place] = field(default_factory=list)
    _visited: int = 0
    _is_cut: bool = False
    _found: dict[TreePath, Difference] = field(default_factory=dict)
    _minor: dict[TreePath, Difference] = field(default_factory=dict)
    """Times of directories, and versions that look alike. They come with most other differences, as noise."""

    def __post_init__(self) -> None:
        self._stack.append((self.top, ""))

    @property
    def more(self) -> bool:
        """Whether more paths may differ than `differences` has."""
        return self._is_cut or bool(self._stack) or len(self._found or self._minor) > self.limit

    def differences(self) -> list[Difference]:
        """What was found so far, in the order of paths. Minor differences count only if there is no other."""
        found = self._found or self._minor
        paths = sorted((path for path in found if not self._is_implied(path)), key=steps)
        return [found[path] for path in paths[: self.limit]]

    def next_call(self) -> DiffCall | None:
        """What to ask the peer next; None at the end."""
        if len(self._found) > self.limit or self._visited > _MIN_PLACES + _PLACES_PER_PATH * self.limit:
            return None
        self._asked, size = [], 0
        while self._stack and len(self._asked) < MAX_PLACES and size < MAX_PAGE_SIZE:
            if not self._is_implied((place := self._stack.pop())[0]):
                self._asked.append(place)
                size += len(place[0])
        if not self._asked:
            return None
        call = DiffCall(self.own, self.tag, list(self._asked))
        return call if self._visited else replace(call, top=self.top, limit=self._max_unversioned)

    def take(self, page: Page, side: DiffSide) -> None:
        """Compare the reply to the last call with this host's side. Raises CannotCompare."""
        if not 0 < len(page.listings) <= len(self._asked):
            raise CannotCompare(_MALFORMED)
        halts = [side.halt(), page.halt and as_said_by(page.halt, self.peer)]
        deeper = list[_Place]()
        try:
            if not self._visited:
                self._begin(page, side)
            for (path, prefix), theirs in zip(self._asked, page.listings, strict=False):
                if self._is_implied(path):
                    continue
                mine = side.listing(path, prefix)
                if not prefix and _is_ignored(mine.sketch, theirs.sketch):
                    continue
                if not prefix:
                    self._compare(path, mine.sketch, theirs.sketch, filter(None, halts))
                if prefix is not None and not self._hides_children(path):
                    deeper += _deeper(path, prefix, mine, theirs)
        except InvalidPath:
            raise CannotCompare(_MALFORMED) from None
        self._visited += len(page.listings)
        self._stack += reversed(deeper + self._asked[len(page.listings) :])

    @property
    def _max_unversioned(self) -> int:
        """Many of them may be in one directory that the other host lacks, and count as one."""
        return max(self.limit, _MIN_PLACES // 2)

    def _begin(self, page: Page, side: DiffSide) -> None:
        """Queue the paths that digests don't show, behind all others."""
        paths, more = side.unversioned(self.top, self._max_unversioned)
        paths += (path for path in map(tree_path, page.unversioned) if covers(self.top, path))
        self._stack += ((path, None) for path in sorted(set(paths), reverse=True))
        self._is_cut = more or page.more
        texts = (self.own, side.unscanned()), (self.peer, page.unscanned[:MAX_TEXT])
        self.unscanned = [f"{host}: {text}" for host, text in texts if text]

    def _compare(self, path: TreePath, mine: Sketch | None, theirs: Sketch | None, halts: Iterable[Cause]) -> None:
        if mine is None or theirs is None:
            raise CannotCompare(_MALFORMED)
        self.is_known |= any(any(sketch.entry) or sketch.kind is not Kind.TOMBSTONE for sketch in (mine, theirs))
        how = _how(mine, theirs)
        is_minor = not how or (how == ("time",) and mine.kind is Kind.DIR)
        if is_minor and (mine.entry == theirs.entry or len(self._minor) > self.limit):
            return
        said = dict.fromkeys((*halts, *mine.causes, *(as_said_by(cause, self.peer) for cause in theirs.causes)))
        causes = tuple(cause for cause in said if cause != IN_TRANSFER) or tuple(said) or (_PENDING,)
        missing_on = (self.own if mine.kind is Kind.TOMBSTONE else self.peer,) if how == ("missing",) else ()
        (self._minor if is_minor else self._found)[path] = Difference(
            self.tree, display_path(path), bytes(path), (self.peer,), how or ("version",), missing_on, causes
        )

    def _hides_children(self, path: TreePath) -> bool:
        return path in self._found and self._found[path].how in (("missing",), ("type",))

    def _is_implied(self, path: TreePath) -> bool:
        return any(map(self._hides_children, ancestors(path)))


def merged(differences: Iterable[Difference]) -> list[Difference]:
    """One item for all hosts that differ alike at a path, in the order of trees and paths."""
    alike = dict[object, Difference]()
    for difference in sorted(differences, key=lambda one: (one.tree, steps(TreePath(one.path_base64)), one.hosts)):
        is_theirs = difference.missing_on == difference.hosts
        key = difference.tree, difference.path_base64, difference.how, is_theirs, difference.causes
        hosts = alike[key].hosts + difference.hosts if key in alike else difference.hosts
        alike[key] = replace(difference, hosts=hosts, missing_on=hosts if is_theirs else difference.missing_on)
    return list(alike.values())


def _is_ignored(mine: Sketch | None, theirs: Sketch | None) -> bool:
    """Whether either host ignores all that the two have at a path. It may have no placeholder for that yet."""
    sketches = [sketch for sketch in (mine, theirs) if sketch is not None]
    kinds = {sketch.kind is Kind.DIR for sketch in sketches if sketch.kind is not Kind.TOMBSTONE} or {False, True}
    return any(all(sketch.ignores[is_directory] for is_directory in kinds) for sketch in sketches)


def _how(mine: Sketch, theirs: Sketch) -> tuple[str, ...]:
    """How two hosts' disks differ at a path; empty if they don't."""
    if Kind.TOMBSTONE in (mine.kind, theirs.kind):
        return () if mine.kind is theirs.kind else ("missing",)
    if mine.kind is None or theirs.kind is None:
        return ("unknown",)
    if mine.kind is not theirs.kind:
        return ("type",)
    if mine.aspects is None or theirs.aspects is None:
        return () if mine.face == theirs.face else ("changed",)
    how = tuple(name for name, own, other in zip(ASPECTS, mine.aspects, theirs.aspects, strict=True) if own != other)
    return tuple(name for name in how if name != "time") or how


def _deeper(path: TreePath, prefix: str, mine: Listing, theirs: Listing) -> Iterator[_Place]:
    """The places below one at which two pieces differ. Raises InvalidPath."""
    if not (mine.buckets or theirs.buckets):
        names = {child for child, _, _ in set(mine.names) ^ set(theirs.names) if child}
        yield from ((join_path(path, child), "") for child in sorted(names))
    elif len(prefix) < MAX_PREFIX:
        ours, others = dict(mine.buckets), dict(theirs.buckets)
        differing = (at for at in range(16) if not (ours and others) or ours.get(at) != others.get(at))
        yield from ((path, f"{prefix}{at:x}") for at in differing)
