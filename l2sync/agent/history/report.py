"""Describes the plan of a restore to users."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from blake3 import blake3

from l2sync.base.display_path import display_path
from l2sync.modtree import Entry, Kind, TreePath, link_targets
from l2sync.schema.history import RestoreStep
from l2sync.schema.wording import amount
from l2sync.store import TreeOptions
from l2sync.store.index.undo_log import UNKNOWN, existed

from .past import STOPPED, Past, entry_of
from .plan import Plan, Step


def report(plan: Plan) -> tuple[RestoreStep, ...]:
    """The steps by path, without those that only set the time of a directory."""
    return tuple(_shown(step) for _, step in sorted(plan.steps.items()) if not step.is_minor)


def _shown(step: Step) -> RestoreStep:
    entry = step.wanted or step.old
    kind = Kind.FILE if entry is None or entry.deleted else entry.kind
    size = entry.size if entry is not None and entry.kind is Kind.FILE else 0
    detail = ", ".join(_differences(step.old, step.wanted)) if step.wanted and step.old and not step.old.deleted else ""
    outcome = step.source, step.error, detail, step.changed_since
    return RestoreStep(step.path, step.action, kind.name.lower(), size, *outcome)


def _differences(old: Entry, new: Entry) -> Iterator[str]:
    if old.kind is new.kind is Kind.LINK and old.target != new.target:
        yield f"{display_path(old.target)} -> {display_path(new.target)}"
    if old.kind is new.kind and old.mode != new.mode:
        yield f"mode {old.mode:o} -> {new.mode:o}"
    if (old.uid, old.gid) != (new.uid, new.gid):
        yield "owner or group"
    elif old.attributes != new.attributes:
        yield "ACL or extended attributes"


def plan_id(plan: Plan) -> str:
    """A digest of what a user agrees to: the paths, what they are and become, and which of them stay."""
    digest = blake3()
    for path, step in sorted(plan.steps.items()):
        if not step.is_minor:
            old = step.old.data if step.old is not None and not (step.old.deleted or step.error) else None
            digest.update(repr((path, step.action, old, step.wanted and step.wanted.dot, bool(step.error))).encode())
    return digest.hexdigest(8)


def _displaced(plan: Plan) -> list[Entry]:
    steps = (step for step in plan.pending() if step.action in ("replace", "delete"))
    return [step.old for step in steps if step.old is not None and step.old.kind is Kind.FILE]


def unkeepable(plan: Plan, options: TreeOptions) -> dict[TreePath, str]:
    """The steps that would destroy a file because it can't become a kept version, each with the reason."""
    large = [old for old in _displaced(plan) if old.size >= options.keep_versions_bytes]
    moved = {step.content.chunks for step in plan.pending() if step.content is not None} if large else set()
    reason = "the file there is larger than keep_versions_size: move it away first"
    return {old.path: reason for old in large if old.chunks not in moved}


def scope_warnings(past: Past, own_name: str) -> Iterator[str]:
    """Sentences on why the restore may undo other changes than the user means."""
    if past.host != own_name or past.presence == STOPPED:
        yield f"changes count from when {past.host} learned of them, also those that were made while a host was away"
    if past.is_close:
        yield "changes came less than a second before that time, and stay: see l2sync log --deployments"


def link_warnings(past: Past, path: TreePath, lookup: Callable[[TreePath], Entry | None]) -> Iterator[str]:
    """Sentences on what is left, if the path to restore is or was a symbolic link. ``lookup``: the present entries."""
    image, now = past.images.get(path, UNKNOWN), lookup(path)
    link = now if image == UNKNOWN else entry_of(image) if existed(image) else None
    if link is None and now is not None and now.kind is Kind.LINK:
        what = f"the link {display_path(path)} did not exist at that time, so a restore deletes it"
        top = next(filter(lookup, map(TreePath, link_targets(path, now.target))), None)
        yield what if top is None else f"{what}; to restore its files, name {display_path(top)}"
    if link is None or link.kind is not Kind.LINK:
        return
    yield f"only the link {display_path(link.path)} is restored, not the files in {display_path(link.target)}"
    for target in map(TreePath, link_targets(link.path, link.target)):
        if (entry := lookup(target)) is not None and entry.deleted:
            yield f"{display_path(target)} was deleted since: restore that first, or the link leads nowhere"


def undo_warnings(plan: Plan, options: TreeOptions) -> list[str]:
    """Sentences on why the restore may be final."""
    size, undo = sum(old.size for old in _displaced(plan)), "so the restore may not be undone whole"
    if size and options.keep_versions_ns <= 0:
        return [f"this host keeps no versions (keep_versions_days = 0), {undo}"]
    if size > options.keep_versions_bytes:
        return [f"the {amount(size)} that are replaced exceed keep_versions_size, {undo}"]
    return []
