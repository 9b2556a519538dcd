"""Tells from outside of the agent whether the mounts of a tree's files can be seen."""

from l2sync.store.fs.hidden_mounts import hidden_mounts

__all__ = ["hidden_mounts"]
