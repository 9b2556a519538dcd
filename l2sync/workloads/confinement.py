"""The confinement of a program that has the gate's user, but not its rights. Its guard applies it before exec."""

from __future__ import annotations

import os
import socket
from typing import NamedTuple

from l2sync.process.landlock import enter_domain
from l2sync.process.rights import Rights, restrict

OPTION = "--confine"
_PROBE = b'{"request":"forget","node":""}\n'
"""A request that needs all rights, and changes nothing."""
_PROBE_TIMEOUT_S = 30
_UNCONFINED = "To run it with all rights, declare it with --rights admin"


class NotConfined(Exception):
    """The program must not start. The text says why, and what to do."""


class Confinement(NamedTuple):
    """``control_socket``: the agent that has to enforce the rights. ``secrets``: files that the program can't read."""

    control_socket: str = ""
    secrets: tuple[str, ...] = ()
    rights: Rights = Rights.BASIC

    def arguments(self) -> list[str]:
        """What precedes the other arguments of the guard."""
        return [OPTION, self.rights.name, self.control_socket, str(len(self.secrets)), *self.secrets]

    def apply(self) -> None:
        """Confine this process and its descendants for good. Raises NotConfined."""
        try:
            enter_domain(self.secrets)
        except OSError as error:
            raise NotConfined(
                f"it can't be confined, because Landlock is not available ({error.strerror}). That takes Linux 5.13 "
                f"with landlock among its security modules, and this release's l2sync-gate.service. {_UNCONFINED}"
            ) from None
        restrict(self.rights)
        if not self._is_enforced():
            raise NotConfined(
                "it can't be confined, because the agent does not restrict it. The agent must be of this release, and "
                f"see the gate's processes: l2sync.service must not set ProtectProc. {_UNCONFINED}"
            )

    def _is_enforced(self) -> bool:
        try:
            with socket.socket(socket.AF_UNIX) as agent:
                agent.settimeout(_PROBE_TIMEOUT_S)
                agent.connect(self.control_socket)
                agent.sendall(_PROBE)
                with agent.makefile("rb") as replies:
                    return b'"code":"forbidden"' in replies.readline()
        except OSError as error:
            raise NotConfined(f"no agent answers at {self.control_socket}: {error.strerror or error}") from None


def split_arguments(arguments: tuple[str, ...]) -> tuple[Confinement | None, tuple[str, ...]]:
    """The confinement that a guard's arguments begin with, if any, and the other arguments."""
    if arguments[0] != OPTION:
        return None, arguments
    _, rights, control_socket, count, *rest = arguments
    return Confinement(control_socket, tuple(rest[: int(count)]), Rights[rights]), tuple(rest[int(count) :])


def confinement_for(control_socket: os.PathLike[str], *secrets: str) -> Confinement:
    """The confinement of a gate's programs. Empty file names are skipped."""
    return Confinement(os.path.abspath(control_socket), tuple(os.path.abspath(file) for file in secrets if file))
