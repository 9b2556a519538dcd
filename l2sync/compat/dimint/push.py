"""Sends a command to a node, or only looks whether it takes any."""

from __future__ import annotations

import trio

from .zmtp import Connection, Message, NotSpoken, pack

_MOST = 1024
_READ_S = 1.0
"""A node has this time to read a command before the connection ends."""


async def push(ip: str, port: int, message: Message | None, within_s: float) -> bool:
    """Send a message to a PULL socket; None: none. Returns whether there is one that takes messages."""
    found = False
    with trio.move_on_after(within_s):
        try:
            async with await trio.open_tcp_stream(ip, port) as stream:
                connection = Connection("PUSH", _MOST)
                while not connection.ready:
                    await _send(stream, connection)
                    if not (data := await stream.receive_some(_MOST)):
                        return False
                    connection.receive(data)
                await _send(stream, connection)
                if message is not None:
                    await stream.send_all(pack(message))
                    await stream.send_eof()
                found = True
                if message is not None:
                    with trio.move_on_after(_READ_S):
                        while await stream.receive_some(_MOST):
                            pass
        except (OSError, trio.BrokenResourceError, NotSpoken):
            pass
    return found


async def _send(stream: trio.SocketStream, connection: Connection) -> None:
    data = bytes(connection.to_send)
    connection.to_send.clear()
    await stream.send_all(data)
