"""Online peers with which a tree is not synced: a user has paused it there, or it has other options there.

`Context.sharing` leaves them out, so the other nodes go on as if they were offline. This module reports them, and
declines what a node sends that doesn't know of the exclusion.
"""

from __future__ import annotations

from collections.abc import Iterator

from l2sync.base.pause_text import pause_text
from l2sync.cluster import Event, Peer, PeerOffline, PeerPinged
from l2sync.frames import Done, Entries, Feature, Kind, Stage, TreeNote, TreeOption, TreeState, features_in
from l2sync.modtree import base_of, is_patch, unpack_entry
from l2sync.node.base.component import Component
from l2sync.node.base.context import Context, can_compare_parts, exclusion
from l2sync.node.tree.peer_parts import MAX_PARTS
from l2sync.node.tree.shared_tree import SharedTree
from l2sync.schema.status import ExcludedInfo

_SETTINGS = {
    TreeOption.OWNERS_BY_NAME: ('owners = "number"', 'owners = "name"'),
    TreeOption.CONFLICTS_ASIDE: ('conflicts = "beside"', 'conflicts = "aside"'),
}
"""Each option as the configuration has it: off, and on."""


class ExcludedPeers(Component):
    """Logs when a peer is excluded from a tree, and when it no longer is."""

    def __init__(self, context: Context) -> None:
        self.ctx = context
        self._known: dict[tuple[int, str], TreeNote] = {}
        """The notes of the excluded peers, by session and tree."""
        self._read: dict[int, tuple[TreeState, ...]] = {}
        """The states that were last read of each peer, by id."""

    def cluster_reported(self, event: Event, now: int) -> None:
        """A peer has announced its trees, or is offline."""
        match event:
            case PeerPinged(number) if (peer := self.ctx.cluster.peers.get(number)) is not None:
                if peer.trees is not self._read.get(number):
                    self._read[number] = peer.trees
                    for shared in self.ctx.trees.values():
                        self._update(peer, shared, exclusion(peer, shared))
            case PeerOffline(number, session):
                self._read.pop(number, None)
                self._known = {key: note for key, note in self._known.items() if key[0] != session}

    def _update(self, peer: Peer, shared: SharedTree, note: TreeNote | None) -> None:
        key = peer.session, shared.name
        if note == self._known.get(key):
            return
        shared.peers_in_sync.discard(peer.id)
        if note is None:
            del self._known[key]
            self.ctx.notify("peer_resumed", tree=shared.name, peer=peer.name)
            return
        self._known[key] = note
        info = _describe(self.ctx, peer, shared, note)
        self.ctx.notify("peer_excluded", "info" if info.paused else "error", tree=shared.name, reason=info.text)


def excluded(ctx: Context, shared: SharedTree) -> Iterator[ExcludedInfo]:
    """The online peers with which this tree is not synced, and why."""
    for peer in ctx.online():
        if (note := exclusion(peer, shared)) is not None:
            yield _describe(ctx, peer, shared, note)


def _describe(ctx: Context, peer: Peer, shared: SharedTree, note: TreeNote) -> ExcludedInfo:
    if note.options == shared.setup.options and note.paused_until is not None:
        return ExcludedInfo(peer.name, pause_text(shared.name, note.paused_until, peer.name), True, note.paused_until)
    return ExcludedInfo(peer.name, f"not synced with {peer.name}: {_mismatch(ctx, peer, shared, note.options)}")


def _mismatch(ctx: Context, peer: Peer, shared: SharedTree, theirs: TreeOption) -> str:
    """How the options of a tree differ on a peer, and the remedy."""
    ours = shared.setup.options
    if ours == theirs and not shared.parts.has_room_for(peer):
        return f"the online hosts have more than {MAX_PARTS} different values of exclude; give some of them the same"
    if ours == theirs:
        return f"{ctx.name} has exclude, which the agent on {peer.name} is too old for; upgrade l2sync on {peer.name}"
    if not (differing := [option for option in _SETTINGS if option & (ours ^ theirs)]):
        return f"{peer.name} has an option that the agent on {ctx.name} doesn't know; upgrade l2sync on {ctx.name}"
    here, there = (" and ".join(_SETTINGS[option][option in side] for option in differing) for side in (ours, theirs))
    if Feature.TREE_OPTIONS not in features_in(peer.trees):
        remedy = f"upgrade it and set that there, or remove it on {ctx.name}"
        return f"{ctx.name} has {here}, which the agent on {peer.name} is too old for; {remedy}"
    command = f"l2sync config set tree.{shared.name}.{here.partition(' ')[0]} VALUE"
    return f"{peer.name} has {there}, {ctx.name} has {here}; set the same on all hosts: {command}"


def refusal(ctx: Context, peer: int, tag: int) -> str | None:
    """Why this node takes nothing that a peer sends under this tag, in words for that peer.

    None if it does, or if it has no tree that the peer may mean.
    """
    known = ctx.cluster.peers.get(peer)
    if (shared := ctx.by_tag.get(tag)) is not None:
        if known is not None and known.trees and not can_compare_parts(known, shared):
            return _mismatch(ctx, known, shared, shared.setup.options)
        return pause_reason(ctx, shared)
    shared = ctx.by_name_tag(tag)
    return None if shared is None or known is None else _mismatch(ctx, known, shared, TreeOption(0))


def pause_reason(ctx: Context, shared: SharedTree) -> str | None:
    """A user's pause of a tree here, in words for a reader on any host; None if there is none."""
    until = shared.holds.paused_until
    return None if until is None else pause_text(shared.name, until, ctx.name)


def decline(ctx: Context, peer: int, batch: int, message: Entries, reason: str, now: int) -> None:
    """Reply to the first message of a batch that its first path has failed. The origin then doesn't wait for this node.

    An older agent shows the reason in its status and its log. It has no other way to learn of it.
    """
    first = message.entries[0]
    path = base_of(first)[0] if is_patch(first) else unpack_entry(first)[0].path
    failed = ((bytes(path), reason),)
    for stage in (Stage.STAGED, Stage.COMMITTED):
        ctx.cluster.send(Kind.DONE, Done(batch, stage, failed).pack(), now, peer)
