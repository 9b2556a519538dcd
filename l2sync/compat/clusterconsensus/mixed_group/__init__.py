"""A member of a group whose master may be another program, without I/O. See `MixedGroup` and `api`.

Such a group promises less than a quorum of ours, so this shares nothing with `Quorum` but the form of the messages.
"""

from .api import Answer, Call, GroupEffect, GroupReply, GroupRequest, GroupSettings, GroupStatus
from .group import MixedGroup
from .key_values import KeyValues

__all__ = [
    "Answer",
    "Call",
    "GroupEffect",
    "GroupReply",
    "GroupRequest",
    "GroupSettings",
    "GroupStatus",
    "KeyValues",
    "MixedGroup",
]
