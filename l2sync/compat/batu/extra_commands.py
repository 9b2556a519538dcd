"""The commands of ``allow_commands``, which batu clients may run besides the VM actions."""

from __future__ import annotations

import shlex
import subprocess

import trio

from .arguments import BatuError

_WAIT_TIMEOUT_S = 10


class ExtraCommands:
    """Runs allow-listed command lines as the gate's user, without a shell. Their output goes to the gate's log."""

    def __init__(self, allowed: tuple[str, ...], timeout_s: float = _WAIT_TIMEOUT_S) -> None:
        self._allowed = allowed
        self._timeout_s = timeout_s
        self._started: dict[str, trio.Process] = {}
        """The last process of each command. So none runs twice at the same time."""
        self._lock = trio.Lock()

    async def run(self, command: str) -> bool:
        """Run a command; returns False if it is not allowed. One that takes longer goes on without the client.

        Raises Refusal if it still runs, or fails.
        """
        if command not in self._allowed:
            return False
        async with self._lock:
            process = await self._start(command)
        with trio.move_on_after(self._timeout_s):
            if status := await process.wait():
                raise BatuError(f"{command}: it has failed with status {status}; see the gate's log", 409)
        return True

    async def _start(self, command: str) -> trio.Process:
        earlier = self._started.get(command)
        if earlier is not None and earlier.poll() is None:
            raise BatuError(f"{command}: it still runs", 409)
        try:
            words = shlex.split(command)
            # A signal to the gate is not for it.
            process = await trio.lowlevel.open_process(words, stdin=subprocess.DEVNULL, start_new_session=True)
        except (OSError, ValueError) as error:
            raise BatuError(f"{command}: {getattr(error, 'strerror', None) or error}", 409) from None
        self._started[command] = process
        return process
