"""The cluster protocol of one node, without I/O: membership, reliable messages, locks, and how frames reach peers."""

from .base.ban_list import MOST_BY as MAX_BANS_BY_ONE
from .base.ban_list import BanList, BanRecord
from .base.events import (
    BansChanged,
    Delivered,
    Departed,
    Event,
    FanOutChanged,
    FrameSizeChanged,
    Granted,
    HearingChanged,
    Joined,
    Outworn,
    PeerOffline,
    PeerOnline,
    PeerPinged,
    ProtocolViolation,
    Refused,
    RegistryChanged,
    Released,
    Warned,
)
from .base.memory_budget import Budget
from .base.peer import Peer, PeerState
from .base.route_modes import FanOut
from .base.settings import ClusterSettings
from .base.state import OutFrame
from .cluster import Cluster
from .lock.lock_table import LockEntry, LockTable
from .membership.join import SelfState

__all__ = [
    "MAX_BANS_BY_ONE",
    "BanList",
    "BanRecord",
    "BansChanged",
    "Budget",
    "Cluster",
    "ClusterSettings",
    "Delivered",
    "Departed",
    "Event",
    "FanOut",
    "FanOutChanged",
    "FrameSizeChanged",
    "Granted",
    "HearingChanged",
    "Joined",
    "LockEntry",
    "LockTable",
    "OutFrame",
    "Outworn",
    "Peer",
    "PeerOffline",
    "PeerOnline",
    "PeerPinged",
    "PeerState",
    "ProtocolViolation",
    "Refused",
    "RegistryChanged",
    "Released",
    "SelfState",
    "Warned",
]
