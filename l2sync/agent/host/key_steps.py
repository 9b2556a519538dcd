"""The steps of a key rotation that the agent has taken by itself. The key file stays as it is."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import msgspec

from l2sync.agent.config.errors import ConfigError, Fault
from l2sync.base.formats import JsonFormat
from l2sync.frames import key_check

from .state_file import StateFile

NAME = "key-steps.json"


class KeySteps(msgspec.Struct, frozen=True):
    """Which of the file's keys encrypts, and which count no more. They are named by `check_of`, not by their ids.

    So a new key is not taken for an old one with the same id.
    """

    use: str = ""
    """Empty: the first key of the file encrypts."""
    dropped: tuple[str, ...] = ()
    by_file: bool = False
    """Whether ``use`` follows the key file's mark of a new key, and so ends with it. If not, it follows a setting."""

    def apply(self, keys: Mapping[int, bytes]) -> dict[int, bytes]:
        """The keys that count, by id, the one that encrypts first.

        If all were dropped, they count again. Other hosts then ignore this one, as they should: its file is outdated.
        """
        left = {number: key for number, key in keys.items() if check_of(key) not in self.dropped} or keys
        return dict(sorted(left.items(), key=lambda item: check_of(item[1]) != self.use))


KEY_STEPS = StateFile(NAME, JsonFormat("the state of the key rotation", KeySteps))


def check_of(key: bytes) -> str:
    """Identifies a key, and reveals nothing about it."""
    return key_check(key).hex()


def load_steps(state_dir: Path) -> KeySteps:
    """Read the steps. Raises ConfigError if the file can't be read: without it, a dropped key would count again."""
    try:
        return KEY_STEPS.load(state_dir) or KeySteps()
    except (OSError, ValueError) as error:
        remedy = "copy the key file from another host, without the old keys; then remove this file"
        raise ConfigError([Fault(str(state_dir / NAME), "node.state_dir", str(error), remedy)]) from error
