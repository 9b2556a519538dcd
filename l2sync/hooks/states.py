"""What has to be known of each hook after a restart: up to which event it is done."""

from __future__ import annotations

from pathlib import Path

import msgspec
import trio

from l2sync.agent.config.errors import ConfigError
from l2sync.agent.host.state_file import StateFile, later_format_fault, warn_unreadable
from l2sync.base.formats import JsonFormat, LaterFormat


class HookState(msgspec.Struct, frozen=True):
    """``position``: everything up to the event with this number is done. ``last_run``: s since 1970; 0: never."""

    position: int = 0
    last_run: int = 0


FORMAT = JsonFormat("the state of the hooks", dict[str, HookState])


class HookStates:
    """The states of all hooks, by name, in one file."""

    def __init__(self, path: Path) -> None:
        """Read the file. If it is damaged, all hooks begin with the oldest event, so that none is lost.

        Raises ConfigError if a later release wrote it.
        """
        self._directory, self._file = path.parent, StateFile(path.name, FORMAT, 0o600)
        self._states: dict[str, HookState] = {}
        self._damaged = False
        self._turn = trio.Lock()
        try:
            self._states = self._file.load(self._directory) or {}
        except LaterFormat as error:
            raise ConfigError([later_format_fault(path, error)]) from None
        except (OSError, ValueError) as error:
            warn_unreadable(path, str(error), "the hooks get all kept events again")
            self._damaged = True

    def get(self, name: str) -> HookState | None:
        """The state of a hook; None: it is new."""
        return self._states.get(name, HookState() if self._damaged else None)

    async def note(self, name: str, state: HookState) -> None:
        """Note a state durably. Raises OSError."""
        self._states[name] = state
        await self._write()

    async def keep(self, names: set[str]) -> None:
        """Forget all other hooks: one with the same name begins where the agent says. Raises OSError."""
        if gone := self._states.keys() - names:
            for name in gone:
                del self._states[name]
            await self._write()

    async def _write(self) -> None:
        async with self._turn:
            await trio.to_thread.run_sync(self._file.save, self._directory, self._states.copy())
