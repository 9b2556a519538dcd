"""Tells users which hosts have only a part of a tree (decision 150)."""

from __future__ import annotations

from l2sync.node.base.context import Context
from l2sync.node.tree.shared_tree import SharedTree

from .path_state import listed


def partial_hosts(ctx: Context, shared: SharedTree) -> dict[str, tuple[str, ...]]:
    """The patterns of each online host that excludes paths of a tree, also of this one."""
    rules = {peer.name: shared.parts.excluded_by(peer) for peer in ctx.online()} | {ctx.name: shared.setup.exclude}
    return {host: rules[host].patterns for host in sorted(rules) if rules[host]}


def partial_notes(ctx: Context, shared: SharedTree) -> list[str]:
    """Sentences on what a tree that is in sync does not have on all hosts."""
    hosts = partial_hosts(ctx, shared)
    notes = [f"{shared.name}: {host} excludes {listed(patterns)}" for host, patterns in hosts.items()]
    if hosts and all(shared.parts.is_partial(peer) for peer, _ in ctx.sharing(shared)):
        notes.append(f"{shared.name}: no other online host has the whole tree")
    return notes
