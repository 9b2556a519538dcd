"""The request by which `l2sync tree` learns the trees of the other hosts."""

from typing import Annotated, TypeAlias

import msgspec

_Id = Annotated[int, msgspec.Meta(ge=0, lt=2**32 - 1)]
TreeSettings: TypeAlias = dict[str, str | int | bool | tuple[str, ...] | None]
"""Values by their keys in [[tree]]."""

ADOPTED_KEYS = (
    "owners",
    "conflicts",
    "max_conflicts",
    "tombstone_days",
    "keep_versions_days",
    "ignore",
    "settle_ms",
    "close_wait_s",
    "brake_grace_s",
)
"""The settings that a further host takes from the cluster."""
GUARD_KEYS = (
    "allow_identity",
    "privileged",
    "devices",
    "cross_mounts",
    "max_delete_percent",
    "brake_ignore",
    "ignore_file",
)
"""Settings that a further host may need too, but that give rights or lower a guard. Its administrator decides."""


class RootAttributes(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Owner and mode of a tree's root. An owner is a name if the tree has owners by name."""

    user: _Id | str
    group: _Id | str
    mode: Annotated[int, msgspec.Meta(ge=0, le=0o7777)]


class PeerTree(msgspec.Struct, frozen=True):
    """A tree as another host has it. Of one that does not answer, pings tell only `owners` and `conflicts`."""

    name: Annotated[str, msgspec.Meta(pattern=r"\A[A-Za-z0-9_][A-Za-z0-9._-]{0,63}\Z")]
    path: Annotated[str, msgspec.Meta(pattern=r"\A(/|\Z)", max_length=4096)] = ""
    node: str = ""
    joining: bool = False
    settings: TreeSettings = {}
    root: RootAttributes | None = None


class TreesQuery(msgspec.Struct, frozen=True, tag="trees", tag_field="request"):
    """The answer is `PeerTrees`: of all trees their names and paths, or of one ``tree`` also settings and root."""

    tree: str | None = None


class ConfigFileQuery(msgspec.Struct, frozen=True, tag="config_file", tag_field="request"):
    """The answer is the absolute path of the agent's configuration."""


class PeerTrees(msgspec.Struct, frozen=True):
    """The trees of the online hosts. ``failures``: by host, why it has not answered."""

    trees: tuple[PeerTree, ...] = ()
    failures: dict[str, str] = {}
    unannounced: tuple[str, ...] = ()
    """The hosts whose trees are unknown, because they have not sent a ping yet."""


TreeQuery: TypeAlias = TreesQuery | ConfigFileQuery
