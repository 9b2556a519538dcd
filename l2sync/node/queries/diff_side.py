"""One host's side of ``l2sync diff``: what it has at some places of a tree, and what keeps each path as it is.

Its pieces are those that anti-entropy compares with the same peer. Its sketches also show the changes that have no
version, which no digest covers.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import cached_property
from heapq import nsmallest
from itertools import chain, islice
from typing import Annotated, NamedTuple, TypeAlias

import msgspec
from blake3 import blake3

from l2sync.base.display_path import display_path
from l2sync.cluster import Peer
from l2sync.modtree import Kind, Observation, TreePath, ancestors, covers, parent, tree_path
from l2sync.modtree.acl import ACLS
from l2sync.modtree.entry import OWNER_NAMES
from l2sync.modtree.rights_version import CAPABILITY, rights
from l2sync.modtree.tree import FEW
from l2sync.node.base.context import Context
from l2sync.node.peers.excluded_peers import pause_reason
from l2sync.node.receive.incoming_batches import IncomingBatches
from l2sync.node.send.outgoing_batches import OutgoingBatches
from l2sync.node.tree.local_only import face
from l2sync.node.tree.pending_set import Reason
from l2sync.node.tree.shared_tree import SharedTree
from l2sync.schema.diff import MAX_DIFFERENCES
from l2sync.schema.status import Cause

MAX_PLACES = 64
"""The most places of one call. They take the callee some tens of ms at worst."""
MAX_PAGE_SIZE = 256 << 10
"""The bytes after which a call takes no further place, and a reply no further listing."""
MAX_CAUSES = 4
ASPECTS = "content", "rights", "attributes", "time"
IN_TRANSFER = Cause("transfer", "in transfer")
MAX_TEXT = 2000
_MAX_UNVERSIONED_SIZE = 2 << 20
_DIGEST = 16

Place: TypeAlias = tuple[bytes, Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{0,16}\Z")] | None]
"""A path, and a prefix of the hashes of its children's names; None for the path alone."""


class DiffCall(msgspec.Struct, frozen=True, tag="diff"):
    """The host ``caller`` asks for a `Page`. ``tag`` depends on the tree's options.

    The first call of a comparison names its ``top``, and how many unversioned paths it wants. ``waits``: the callee
    first gives its pending scans a moment.
    """

    caller: str
    tag: int
    places: Annotated[list[Place], msgspec.Meta(max_length=MAX_PLACES)]
    top: bytes | None = None
    limit: Annotated[int, msgspec.Meta(ge=0, le=MAX_DIFFERENCES)] = 0
    waits: bool = False


class Sketch(msgspec.Struct, frozen=True):
    """What a host has at a path. ``entry``: the digest of its entry; zeros if it has none.

    ``kind``: that on disk; None if the path exists, but was not read. ``face``: a digest of all that is visible.
    ``aspects``: a digest for each of `ASPECTS`, if they are known. ``ignores``: whether the host's rules cover a file
    at this path, and a directory.
    """

    entry: bytes
    kind: Kind | None
    face: bytes = b""
    aspects: tuple[bytes, bytes, bytes, bytes] | None = None
    causes: Annotated[tuple[Cause, ...], msgspec.Meta(max_length=MAX_CAUSES)] = ()
    ignores: tuple[bool, bool] = (False, False)


class Listing(msgspec.Struct, frozen=True):
    """The `Piece` of a place. ``sketch``: of the path itself; None for a part of a directory."""

    sketch: Sketch | None = None
    buckets: Annotated[tuple[tuple[int, bytes], ...], msgspec.Meta(max_length=16)] = ()
    names: Annotated[tuple[tuple[bytes, bytes, bytes], ...], msgspec.Meta(max_length=FEW + 1)] = ()


class Page(msgspec.Struct, frozen=True):
    """The listings of the first places of a call, at least one. ``halt``: what stops the whole tree, if anything.

    For a first call, ``unversioned`` has the paths whose state on disk is not that of their entries, unless there are
    ``more``. ``unscanned``: the scans that are pending, in words.
    """

    listings: list[Listing]
    halt: Cause | None = None
    unversioned: Annotated[list[bytes], msgspec.Meta(max_length=MAX_DIFFERENCES)] = []
    more: bool = False
    unscanned: str = ""


class Unscanned(NamedTuple):
    """What the agent's scheduler owes the node: in words, and the deferred paths with their reasons."""

    summary: str = ""
    paths: Mapping[TreePath, str] = {}


class CannotCompare(Exception):
    """A host can't take part in a comparison. The text says why, without its name."""


class DiffSide:
    """This node's tree as it is compared with one peer's. It is outdated by the next call to the node.

    Raises CannotCompare.
    """

    def __init__(
        self,
        ctx: Context,
        batches: tuple[OutgoingBatches, IncomingBatches],
        tag: int,
        peer_name: str,
        unscanned: Unscanned,
    ) -> None:
        shared, peer = ctx.by_tag.get(tag), next((peer for peer in ctx.online() if peer.name == peer_name), None)
        if shared is None:
            raise CannotCompare("it does not have the tree, or has it with other options")
        if peer is None or not _knows_part(shared, peer):
            raise CannotCompare(f"it does not know yet which paths {peer_name} has")
        if shared.outage is not None or shared.first:
            raise CannotCompare(shared.paused or "its first scan has not ended")
        self._ctx, self._shared, self._unscanned = ctx, shared, unscanned
        self._outgoing_batches, self._incoming_batches = batches
        self._view, self._excluded = shared.parts.view(peer), shared.parts.excluded_by(peer)

    def page(self, call: DiffCall) -> Page:
        """Reply to a call. Raises InvalidPath."""
        listings, size = list[Listing](), 0
        for path, prefix in call.places:
            listings.append(self.listing(tree_path(path), prefix))
            size += len(msgspec.msgpack.encode(listings[-1]))
            if size > MAX_PAGE_SIZE:
                break
        if call.top is None:
            return Page(listings, self.halt())
        paths, more = self.unversioned(tree_path(call.top), call.limit)
        return Page(listings, self.halt(), list(paths), more, self.unscanned())

    def listing(self, path: TreePath, prefix: str | None) -> Listing:
        """What this host has at a place."""
        if prefix is None:
            return Listing(self._sketch(path))
        piece = self._view.piece(path, prefix.encode())
        return Listing(None if prefix else self._sketch(path), piece.buckets, piece.names)

    def halt(self) -> Cause | None:
        """What keeps all paths of the tree as they are; None if nothing does."""
        shared, holds = self._shared, self._shared.holds
        if shared.paused is not None:
            is_held = holds.paused_until is None and (holds.whole_tree is not None or holds.by_peers)
            return self._cause("held" if is_held else "paused", self.unscanned())
        if not shared.scanned:
            return self._cause("scanning", self.unscanned())
        return self._cause("joining", "the tree has not joined the cluster yet") if shared.joining else None

    def unscanned(self) -> str:
        """Why the disk may have changes that this host doesn't know of; empty if it can't."""
        shared = self._shared
        if (paused := pause_reason(self._ctx, shared) or shared.paused) is not None:
            return paused if paused.startswith(("paused", "held")) else f"paused: {paused}"
        return "the tree is being scanned" if not shared.scanned or shared.found else self._unscanned.summary

    def unversioned(self, top: TreePath, limit: int) -> tuple[list[TreePath], bool]:
        """The first paths at and below ``top`` that aren't as their entries say, and whether there are more."""
        shared = self._shared
        gone = shared.local_only.gone()
        paths = chain(shared.local_only.known, shared.path_failures.unreadable, self._unscanned.paths)
        tops = (path for path in paths if path == top or (covers(top, path) and parent(path) not in gone))
        found, size = nsmallest(limit + 1, {path for path in tops if not self._excluded(path)}), 0
        for count, path in enumerate(found):
            size += len(path)
            if count == limit or size > _MAX_UNVERSIONED_SIZE:
                return found[:count], True
        return found, False

    def _sketch(self, path: TreePath) -> Sketch:
        rules = self._shared.ignored.rules
        ignores = rules.covers(path, Kind.FILE), rules.covers(path, Kind.DIR)
        return msgspec.structs.replace(self._state(path), ignores=ignores)

    def _state(self, path: TreePath) -> Sketch:
        shared, entry = self._shared, self._view.entry_digest(path)[:_DIGEST]
        causes = tuple(islice(self._causes(path), MAX_CAUSES))
        if shared.sends_only and not causes:
            causes = (self._cause("send_only", "accepts no changes from other hosts (direction = send)"),)
        if path in self._unscanned.paths or shared.path_failures.without_content(path):
            return Sketch(entry, None, causes=causes)
        local = shared.local_only.known.get(path)
        if local is not None and local.seen is None:
            return Sketch(entry, local.kind, local.face, None, causes)
        if (seen := self._view.get(path) if local is None else local.seen) is None:
            return Sketch(entry, Kind.TOMBSTONE, causes=causes)
        return Sketch(entry, seen.kind, face(seen), _aspects(seen), causes)

    def _causes(self, path: TreePath) -> Iterator[Cause]:
        shared = self._shared
        for failure in shared.path_failures.of(path):
            if failure.doing == "read":
                yield self._cause("unreadable", f"cannot be read: {failure.reason}")
            elif not shared.sends_only:
                yield self._cause("in_use" if failure.in_use else "failing", f"cannot be updated: {failure.reason}")
        for record in shared.pending.at(path):
            if record.wait is not None and not record.is_fault:
                yield self._cause(
                    "held" if record.reason is Reason.HELD else "transfer", f"received, but {record.wait.text}"
                )
        if (below := self._obstacles.get(path)) is not None:
            reason = next(shared.path_failures.of(below)).reason
            yield self._cause("failing", f"{display_path(below)} cannot be deleted: {reason}")
        if path in shared.local_only.known and shared.receives_only:
            yield self._cause("receive_only", "local changes are not sent (direction = receive)")
        elif path in shared.local_only.known:
            held = shared.holds.question or shared.holds.waits
            yield self._cause("held", held or "many files are being deleted; waiting until that has ended")
        if shared.stale_rejoin is not None and path in shared.stale_rejoin.extras:
            yield self._cause("held", shared.question or "")
        if path in self._unscanned.paths:
            yield self._cause("scanning", self._unscanned.paths[path])
        if path in self._in_batches:
            yield self._in_batches[path]
        elif path in shared.unsent.named or shared.unsent.pointers.has(path) or shared.unsent.walk.will_reach(path):
            yield IN_TRANSFER

    @cached_property
    def _obstacles(self) -> dict[TreePath, TreePath]:
        """For each directory above failed deletions, one of them. What a peer lacks is listed only by its top."""
        failing = {} if self._shared.sends_only else self._shared.pending.faults()
        deletions = (path for path, record in failing.items() if record.entry.deleted)
        return {above: path for path in deletions for above in ancestors(path) if above and above not in failing}

    @cached_property
    def _in_batches(self) -> dict[TreePath, Cause]:
        found = dict[TreePath, Cause]()
        for incoming in self._incoming_batches.batches.values():
            if incoming.shared is self._shared:
                found |= dict.fromkeys(incoming.relevant.paths, IN_TRANSFER)
        for batch in self._outgoing_batches.batches.values():
            if batch.shared is self._shared:
                cause = IN_TRANSFER
                if (lock := self._ctx.cluster.lock_manager.held_up(batch.number)) is not None:
                    cause = self._cause("locked", f"waits for a lock of {self._ctx.holder(lock)}")
                found |= dict.fromkeys(batch.entries.paths, cause)
        return found

    def _cause(self, code: str, text: str) -> Cause:
        return Cause(code, text, self._ctx.name)


def as_said_by(cause: Cause, host: str) -> Cause:
    """A peer's cause with a bounded size, and in nobody else's name."""
    return Cause(cause.code[:MAX_TEXT], cause.text[:MAX_TEXT], host if cause.node else "")


def _knows_part(shared: SharedTree, peer: Peer) -> bool:
    """Whether `PeerParts.view` leaves out what the peer excludes."""
    return any(state.tree == shared.tag for state in peer.trees) and shared.parts.has_room_for(peer)


def _aspects(seen: Observation) -> tuple[bytes, bytes, bytes, bytes]:
    access, capability = rights(seen)
    others = [pair for pair in seen.attributes if pair[0] not in (*ACLS, CAPABILITY, OWNER_NAMES)]
    content = b"" if seen.kind is Kind.DIR else seen.data
    return _digest(content), _digest(*access, capability), _digest(others, seen.link_group), _digest(seen.mtime_ns)


def _digest(*values: object) -> bytes:
    return blake3(ascii(values).encode()).digest(length=_DIGEST)
