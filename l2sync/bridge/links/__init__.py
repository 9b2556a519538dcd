"""The encrypted connections of this host's gate to those of other hosts."""

from .base import Answerer, Caller, Host, JsonHandler, NoLink, Refused
from .links import Links

__all__ = ["Answerer", "Caller", "Host", "JsonHandler", "Links", "NoLink", "Refused"]
