"""Binds a state directory to its machine, so that a copied host can't pose as the original (decision 19)."""

from __future__ import annotations

from pathlib import Path

import msgspec

from l2sync.agent.config.errors import ConfigError, Fault
from l2sync.base.formats import JsonFormat, LaterFormat

from .state_file import StateFile

FILE_NAME = "machine.json"
MACHINE_ID = Path("/etc/machine-id")


class Owner(msgspec.Struct, frozen=True):
    """The machine's id, as in machine-id(5), and the node's name on it."""

    machine: str
    name: str


MACHINE = StateFile(FILE_NAME, JsonFormat("the record of this machine", Owner))


def machine_fault(state_dir: Path, name: str, config: str, machine_id: Path = MACHINE_ID) -> Fault | None:
    """The fault if the state directory belongs to another machine, or its record of that is damaged.

    None if it belongs to this one, or this host has no id.
    """
    if not (here := _machine(machine_id)):
        return None
    if_copy = f"if this host is a copy, delete {state_dir} and set another node name"
    try:
        owner = MACHINE.load(state_dir)
    except LaterFormat, PermissionError, NotADirectoryError:
        return None  # the checks of formats and of the state directory report these
    except (OSError, ValueError) as error:
        reason = f"{state_dir / FILE_NAME} cannot be read, so this host may be a copy of another: {error}"
        return Fault(config, "node.state_dir", reason, f"{if_copy}; if not, delete {state_dir / FILE_NAME}")
    if owner is None or owner.machine == here:
        return None
    made = f"{state_dir} was made by {owner.name} on machine {owner.machine}"
    remedy = f"{if_copy}; if it is the same host with a new machine id, delete {state_dir / FILE_NAME}"
    return Fault(config, "node.state_dir", f"{made}, and this is {name} on machine {here}", remedy)


def claim_state(state_dir: Path, name: str, config: str, machine_id: Path = MACHINE_ID) -> None:
    """Record that the state directory belongs to this machine. Raises ConfigError if it belongs to another."""
    fault = machine_fault(state_dir, name, config, machine_id)
    if fault is None and (here := _machine(machine_id)):
        file = state_dir / FILE_NAME
        try:
            if MACHINE.load(state_dir) != Owner(here, name):
                MACHINE.save(state_dir, Owner(here, name))
        except OSError as error:
            remedy = "set a directory that the agent can write to"
            raise ConfigError([Fault(config, "node.state_dir", f"{file}: {error.strerror}", remedy)]) from error
    if fault is not None:
        raise ConfigError([fault])


def _machine(file: Path) -> str:
    try:
        found = file.read_text().strip()
    except OSError, UnicodeDecodeError:
        return ""
    return "" if found == "uninitialized" else found
