"""Runs a hook's command: what it is told, and what comes of it."""

from __future__ import annotations

import contextlib
import fcntl
import os
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from hashlib import blake2b
from pathlib import Path

import trio

from l2sync.agent.config.hooks import HookSection
from l2sync.process.descendants import KILL_INTERVAL_S, descendants, kill_and_reap
from l2sync.process.entry_point import command_line
from l2sync.process.memfd import memfd_create, seal

from .command import WAS_ENDED
from .schedule import MOST_TEXT, Work
from .settings import PATH

_READ = 16 << 10
_FAST_BYTES = 1 << 20
"""What a command may write at full speed. Then it is slowed down, so that it can't hold up other hooks."""
PAUSE_S = 0.05
REST_S = 1.0
"""How long to wait for the last output when the command has ended (s)."""


class Busy(Exception):
    """An earlier run of the hook has not ended yet."""


@dataclass(frozen=True)
class Outcome:
    """How a run has ended. ``reason``: for people; empty if it has succeeded."""

    reason: str = ""
    status: int = 0


class Launcher:
    """Starts commands. A process has one of these at the most. ``directory``: the place for their locks."""

    def __init__(self, directory: Path, roots: dict[str, str]) -> None:
        self.roots = roots
        """The root of each tree."""
        self._directory = directory
        self._guards = set[int]()
        self._starting = 0
        """The number of guards that are just being started, and are not in the set yet."""

    async def run(self, hook: HookSection, work: Work, output: Callable[[bytes], None]) -> Outcome:
        """Run the hook, and wait until nothing of it is left. If this is cancelled, it is ended. Raises Busy, OSError.

        ``output`` gets what it writes.
        """
        began = time.monotonic()
        process = await self._start(hook, work)
        try:
            status = await self._attend(process, output)
        finally:
            self._guards.discard(process.pid)
        if status == WAS_ENDED and time.monotonic() - began >= hook.timeout:
            return Outcome(f"it timed out after {hook.timeout:g} s", status)
        if status < 0 or status > 128:
            return Outcome(f"it was killed by signal {-status if status < 0 else status - 128}", status)
        return Outcome(f"it has ended with status {status}" if status else "", status)

    async def _start(self, hook: HookSection, work: Work) -> trio.Process:
        with contextlib.ExitStack() as ours:
            lock = self._lock(hook.name)
            ours.callback(os.close, lock)  # the new process holds it
            paths = _sealed(b"".join(path + b"\0" for path in work.paths))
            ours.callback(os.close, paths)
            words = [str(hook.timeout), hook.user, str(paths), str(lock), *hook.run]
            self._starting += 1
            try:
                process = await trio.lowlevel.open_process(
                    command_line("l2sync.hooks.command", *words),
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    stderr=subprocess.STDOUT,
                    pass_fds=(paths, lock),
                    env=environment(hook, work, self.roots),
                    cwd="/",
                    start_new_session=True,
                )
                self._guards.add(process.pid)
            finally:
                self._starting -= 1
        return process

    async def _attend(self, process: trio.Process, output: Callable[[bytes], None]) -> int:
        assert process.stdin is not None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_read, process, output)
            try:
                status = await process.wait()
            finally:
                with trio.CancelScope(shield=True):
                    await process.stdin.aclose()
                    status = await process.wait()
                    if status < 0:
                        await self._end_orphans()
            nursery.cancel_scope.deadline = trio.current_time() + REST_S
        return status

    async def _end_orphans(self) -> None:
        """The guard of a command was killed. What it has guarded has become ours (`adopt_orphans`)."""
        while True:
            if not self._starting:
                guarded = {one for guard in self._guards for one in (guard, *descendants(guard))}
                if not (orphans := set(descendants(os.getpid())) - guarded):
                    return
                kill_and_reap(orphans)
            await trio.sleep(KILL_INTERVAL_S)

    def _lock(self, name: str) -> int:
        """Lock the hook, so that it never runs twice at a time, whoever starts it. Raises Busy, OSError."""
        place = self._directory / f"{blake2b(name.encode(), digest_size=8).hexdigest()}.lock"
        lock = os.open(place, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(lock)
            raise Busy(f"the hook {name} is running already") from None
        return lock


def _value(text: str) -> str:
    """A text as a variable can have it. It may come from another host, which must not keep the hook from running."""
    return text.replace("\0", "")[:MOST_TEXT]


def _name(text: str) -> str:
    """The same for a name, of which a part would be another name. Linux takes none that is much longer."""
    return "" if len(text) > MOST_TEXT else _value(text)


def environment(hook: HookSection, work: Work, roots: dict[str, str]) -> dict[str, str]:
    """All variables that a hook gets, but for those of its user."""
    tree = work.tree or hook.tree
    return {
        "PATH": PATH,
        "LANG": "C.UTF-8",
        "L2SYNC_HOOK": hook.name,
        "L2SYNC_EVENT": " ".join(work.kinds) or "missed",
        "L2SYNC_TREE": tree,
        "L2SYNC_ROOT": roots.get(tree, ""),
        "L2SYNC_ALL_PATHS": "1" if work.all_paths else "",
        "L2SYNC_SUBJECT": _name(work.subject),
        "L2SYNC_STATE": _value(work.state),
        "L2SYNC_TEXT": _value(work.text),
    }


def _sealed(content: bytes) -> int:
    """A descriptor from which the content can be read, and through which nothing can be written."""
    paths = memfd_create("paths")
    with open(paths, "wb", closefd=False) as file:
        file.write(content)
    os.lseek(paths, 0, os.SEEK_SET)
    seal(paths)
    return paths


async def _read(process: trio.Process, output: Callable[[bytes], None]) -> None:
    assert process.stdout is not None
    total = 0
    async with process.stdout as stream:
        while part := await stream.receive_some(_READ):
            output(bytes(part))
            total += len(part)
            if total > _FAST_BYTES:
                await trio.sleep(PAUSE_S)


def last_line(text: str) -> str:
    """The last line that says something, for a status."""
    lines = [line.strip() for line in text.splitlines() if line.strip()]
    return lines[-1][:500] if lines else ""
