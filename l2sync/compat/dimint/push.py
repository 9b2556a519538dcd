"""Sends a command to a DiMint node, or only probes its command socket."""

from __future__ import annotations

import trio

from .zmtp import Connection, Message, ProtocolError, pack

_MAX_BYTES = 1024
_LINGER_S = 1.0
"""A node has this time to read a command before the connection ends."""


async def push(ip: str, port: int, message: Message | None, within_s: float) -> bool:
    """Send a message to a PULL socket, or with None only connect. Returns whether the socket was reached."""
    reached = False
    with trio.move_on_after(within_s):
        try:
            async with await trio.open_tcp_stream(ip, port) as stream:
                connection = Connection("PUSH", _MAX_BYTES)
                while not connection.ready:
                    await _send(stream, connection)
                    if not (data := await stream.receive_some(_MAX_BYTES)):
                        return False
                    connection.receive(data)
                await _send(stream, connection)
                if message is not None:
                    await stream.send_all(pack(message))
                    await stream.send_eof()
                reached = True
                if message is not None:
                    with trio.move_on_after(_LINGER_S):
                        while await stream.receive_some(_MAX_BYTES):
                            pass
        except OSError, trio.BrokenResourceError, ProtocolError:
            pass
    return reached


async def _send(stream: trio.SocketStream, connection: Connection) -> None:
    data = bytes(connection.to_send)
    connection.to_send.clear()
    await stream.send_all(data)
