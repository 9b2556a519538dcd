"""The group that may use the agent's sockets."""

from __future__ import annotations

import grp
from shlex import quote

from l2sync.agent.config.errors import ConfigError, Fault
from l2sync.agent.config.file import Config


def control_group_id(config: Config) -> int | None:
    """The id of `node.control_group`; None if it is not set. Raises ConfigError if there is no such group."""
    name = config.node.control_group
    if not name:
        return None
    try:
        return grp.getgrnam(name).gr_gid
    except KeyError:
        remedy = f"name a group of this host, or create it: groupadd --system {quote(name)}"
        raise ConfigError([Fault(config.file, "node.control_group", f'there is no group "{name}"', remedy)]) from None
