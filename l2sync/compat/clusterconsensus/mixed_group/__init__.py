"""Membership in a mixed group, without I/O. See `MixedGroup` and `api`.

A mixed group is a clusterconsensus group with l2sync hosts in it; either kind of member may be master. It guarantees
less than an l2sync quorum, so it shares only the message types with `Quorum`.
"""

from .api import GroupEffect, GroupReply, GroupRequest, GroupSettings, GroupStatus, SendReply, SendRequest
from .group import MixedGroup
from .key_values import KeyValues

__all__ = [
    "GroupEffect",
    "GroupReply",
    "GroupRequest",
    "GroupSettings",
    "GroupStatus",
    "KeyValues",
    "MixedGroup",
    "SendReply",
    "SendRequest",
]
