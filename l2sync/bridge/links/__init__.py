"""The links between gates: ZeroMQ connections, encrypted with CURVE, that carry packets and requests."""

from .base import Caller, Host, JsonHandler, NoLink, PacketHandler, Refused, RequestHandler
from .links import Links

__all__ = ["Caller", "Host", "JsonHandler", "Links", "NoLink", "PacketHandler", "Refused", "RequestHandler"]
