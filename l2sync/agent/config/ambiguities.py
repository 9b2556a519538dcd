"""Warnings about valid settings that probably don't mean what was intended."""

from __future__ import annotations

from collections.abc import Iterator

from l2sync.base.values import size_warning

from .errors import Fault
from .file import Config


def ambiguities(config: Config) -> list[Fault]:
    """The warnings. The settings keep their literal meaning, since other hosts may have the same."""
    return [Fault(config.file, key, reason, remedy, fatal=False) for key, reason, remedy in _found(config)]


def _found(config: Config) -> Iterator[tuple[str, str, str]]:
    names = [
        ("cluster.name", config.cluster.name),
        ("cluster.segment", config.cluster.segment),
        *(("cluster.expect", name) for name in config.cluster.expect),
        ("node.name", config.node.name),
        *((f"queue.feed[{number}].queue", str(feed.queue)) for number, feed in enumerate(config.feeds, 1)),
    ]
    for key, name in names:
        if name != name.strip():
            reason = f"{name!r} begins or ends with a space, so it is another name than {name.strip()!r}"
            yield key, reason, "remove the space, wherever this name is used"
    for number, tree in enumerate(config.trees, 1):
        if reason := size_warning(tree.keep_versions_size):
            yield f"tree[{number}].keep_versions_size", reason, "add a unit: B, K, M, G or T"
        if tree.max_conflicts is not None and not tree.keep_versions_days:
            reason = "the conflict copies beyond this number are deleted for good, since no versions are kept"
            yield f"tree[{number}].max_conflicts", reason, "set keep_versions_days, or remove this key"
