"""Tells a host that has not joined what a tree contains. `survey_client` is the other side (decision 87).

The host does not become a member. A question must echo a number that this node has drawn. Without it the question may
be a recording, and gets one small frame. With it, the host gets the next part of the tree. Each question is answered
once.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import islice

from blake3 import blake3

from l2sync.base.ban_order import ordered
from l2sync.base.bounded_dict import BoundedDict
from l2sync.base.time_units import MS, SECOND
from l2sync.cluster import OutFrame
from l2sync.frames import NOID, Kind, Message, Outline, Outlook, Survey, Surveyed
from l2sync.modtree import ROOT, Entry, TreePath, VersionVector, tree_path, walk_after
from l2sync.modtree import Kind as EntryKind
from l2sync.node.base.component import Component, Sender
from l2sync.node.base.context import Context
from l2sync.node.tree.shared_tree import SharedTree

_FRAMES = 16
"""The most frames in one answer."""
ENTRIES = 150
"""The most entries that are read for one answer."""
_MOST_DOTS = 32
_GREETING_EACH = 2 * MS
"""Least time in ns between two answers to questions that may be recordings."""
_MOST_ASKING = 64
MOST_UNTOLD = 5000
"""The most consecutive entries that may be too long to send. After more than that the survey ends."""
_MOST_WALKS = 4
REST = 2000
"""ns for each entry of the tree between two answers that have to find their place in it. That is about five times what
it takes to sort the names on the way, if all are in one directory."""


def outline(entry: Entry) -> Outline:
    """An entry in short, as a survey sends it."""
    seconds, fraction = divmod(entry.mtime_ns, SECOND)
    told = b"".join(b"%d %d " % (len(name), len(value)) + name + value for name, value in entry.attributes)
    dots = entry.version.dots
    if len(dots) > _MOST_DOTS:
        # Without the others the comparison shows, at worst, a conflict that is none.
        dots = tuple(sorted(dots, key=lambda dot: (dot[0] != entry.dot[0], -dot[1]))[:_MOST_DOTS])
    return Outline(
        entry.path,
        entry.kind,
        entry.mode,
        entry.uid,
        entry.gid,
        entry.size,
        seconds,
        fraction,
        entry.data[:16],
        blake3(told).digest(length=8),
        entry.author,
        *entry.dot,
        dots,
    )


def from_outline(told: Outline) -> Entry:
    """The entry for a comparison. Digests take the place of its content and attributes.

    Raises InvalidPath, ValueError.
    """
    return Entry(
        path=tree_path(told.path),
        kind=EntryKind(told.kind),
        mode=told.mode,
        uid=told.uid,
        gid=told.gid,
        mtime_ns=told.mtime_s * SECOND + told.mtime_ns,
        size=told.size,
        target=told.content,
        xattrs=((b"", told.xattrs),),
        version=VersionVector(told.version),
        author=told.author,
        dot=(told.replica, told.counter),
    )


@dataclass(slots=True)
class _Walk:
    """How far one host has read a tree. ``near``: the paths from the last one that it named; ``rest``: all after."""

    near: list[TreePath]
    rest: Iterator[TreePath]

    def after(self, path: TreePath, skip: int) -> list[TreePath]:
        """The next paths; fewer only at the end of the tree. Raises ValueError if the host was not at ``path``."""
        del self.near[: self.near.index(path)]
        begin = 1 + skip
        self.near += islice(self.rest, max(0, begin + ENTRIES - len(self.near)))
        return self.near[begin : begin + ENTRIES]


class SurveyResponder(Component):
    """Answers the surveys of hosts that have not joined."""

    messages = (Survey,)

    def __init__(self, context: Context) -> None:
        self.ctx = context
        self._answered = BoundedDict[int, int](_MOST_ASKING)
        """By session: the serial of the last question that was answered with entries. So none is answered twice."""
        self._greeted_at = -_GREETING_EACH
        self._walks = BoundedDict[tuple[int, str], _Walk](_MOST_WALKS)
        """The latest walks, by session and tree. To find a place again takes long in a large tree."""
        self._rests_until = 0

    def receive(self, sender: Sender, message: Message, now: int) -> None:
        """A host asks about a tree. Only a member answers, and only if no relay stands between the two."""
        cluster, address = self.ctx.cluster, sender.address
        if not isinstance(message, Survey) or address is None or cluster.id == NOID:
            return
        shared = self.ctx.by_tag.get(message.tree)
        head = self._head(shared, message, now)
        if (
            head.outlook is Outlook.READY
            and shared is not None
            and cluster.cluster_state.nonces.proves(message.echo, now)
        ):
            if sender.serial <= self._answered.get(sender.session, -1) or message.skip > MOST_UNTOLD:
                return
            if (paths := self._next(shared, sender.session, message, now)) is None:
                return  # it will ask again
            self._answered[sender.session] = sender.serial
            self.ctx.counters["surveyed"] += 1
            for part in self._parts(shared, message, head, paths):
                self._say(part, address)
        elif now - self._greeted_at >= _GREETING_EACH:
            self._greeted_at = now
            self._say(head, address)

    def _say(self, answer: Surveyed, address: bytes) -> None:
        cluster_state = self.ctx.cluster.cluster_state
        cluster_state.queue(OutFrame(Kind.SURVEYED, NOID, cluster_state.next_serial(), answer.pack(), address))

    def _head(self, shared: SharedTree | None, question: Survey, now: int) -> Surveyed:
        outlook, text, digest, entries = Outlook.READY, "", bytes(16), 0
        banned = self.ctx.cluster.cluster_state.bans.get(question.name)
        if banned is not None and banned.banned:
            outlook, text = Outlook.BANNED, f"it was banned {ordered(banned.name, banned.by)}"
        elif shared is None:
            outlook = Outlook.UNKNOWN
        elif shared.paused is not None or not shared.scanned:
            outlook, text = Outlook.BUSY, shared.paused or "its first scan has not ended"
        elif shared.joining:
            outlook, text = Outlook.BUSY, "it has not joined the cluster yet"
        else:
            digest, entries = shared.digest, shared.tree.alive
            text = "has only a part of the tree" if shared.setup.exclude else ""
        nonce = self.ctx.cluster.cluster_state.nonces.tell(now)
        return Surveyed(
            self.ctx.name, nonce, question.nonce, question.number, 0, True, False, outlook, text, digest, entries
        )

    def _next(self, shared: SharedTree, session: int, question: Survey, now: int) -> list[TreePath] | None:
        """The paths that come next; None while it would cost this node too much time to find them."""
        key, after = (session, shared.name), tree_path(question.after)
        if (walk := self._walks.pop(key, None)) is not None:
            with suppress(ValueError):
                found = walk.after(after, question.skip)
                self._walks[key] = walk
                return found
        if now < self._rests_until:
            return None
        self._rests_until = now + REST * len(shared.tree)
        walk = self._walks[key] = _Walk([after], walk_after(shared.tree, after))
        return walk.after(after, question.skip)

    def _parts(self, shared: SharedTree, question: Survey, head: Surveyed, paths: list[TreePath]) -> list[Surveyed]:
        """The next part of the tree, in frames that both hosts can take."""
        ends = len(paths) < ENTRIES
        if not question.after and not question.skip and ROOT in shared.tree:
            paths.insert(0, ROOT)
        room = min(self.ctx.cluster.cluster_state.room, question.room) - len(head.pack())
        parts = list[Surveyed]()
        for outlines, untold in _stretches(shared, paths, room):
            parts.append(replace(head, part=len(parts), last=False, outlines=outlines, untold=untold))
            if len(parts) == _FRAMES:
                ends = ends and sum(len(part.outlines) + part.untold for part in parts) == len(paths)
                break
        return [*parts[:-1], replace(parts[-1], last=True, ends=ends)] if parts else [replace(head, ends=ends)]


def _stretches(shared: SharedTree, paths: list[TreePath], room: int) -> Iterator[tuple[tuple[Outline, ...], int]]:
    """For each frame: the outlines that it holds, and how many entries after them are too long for any frame."""
    some, size, untold = list[Outline](), 0, 0
    for path in paths:
        if (entry := shared.tree.get(path)) is None:
            continue
        told = outline(entry)
        length = len(told.pack())
        if length > room:
            untold += 1
            continue
        if untold or size + length > room:
            yield tuple(some), untold
            some, size, untold = [], 0, 0
        some.append(told)
        size += length
    if some or untold:
        yield tuple(some), untold
