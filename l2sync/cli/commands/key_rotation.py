"""Waiting for the other hosts in a key rotation. It needs only the keys in the status, which each release reports."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence

import click

from l2sync.cli.base.agent_status import ask_status
from l2sync.cli.base.output import say
from l2sync.cli.base.parameters import Duration
from l2sync.client.blocking import Client
from l2sync.schema.quorum import GetSettingQuery, SettingInfo
from l2sync.schema.status import KeyInfo

USE_KEY, DROP_KEY = "l2sync/key/use", "l2sync/key/drop"
POLL_S = 0.25
_QUIET_S = 3.0
"""A wait that is no longer than a few pings is not mentioned."""

timeout_option = click.option(
    "--timeout",
    type=Duration(0),
    default="30s",
    show_default=True,
    metavar="TIME",
    help="For a step of a key rotation: how long to wait for the other hosts.",
)


def keys_by_host(client: Client) -> dict[str, tuple[KeyInfo, ...]]:
    """The keys of this host and of those that are online, each host's active key first."""
    status = ask_status(client)
    return {status.node.name: status.node.keys} | {one.name: one.keys for one in status.peers if one.state == "online"}


class KeyStep:
    """One value for the setting `USE_KEY` or `DROP_KEY`. Only the agent decides whether the step is safe."""

    def __init__(self, client: Client, setting: str, key: str, timeout_s: float) -> None:
        """``key``: an id or a check value."""
        self._client, self._key, self._is_drop = client, key, setting == DROP_KEY
        self._deadline = time.monotonic() + timeout_s
        self._own = ask_status(client).node.keys
        self._check = next((one.check for one in self._own if key in (str(one.id), one.check)), "")

    def is_ordered(self, stored: bytes) -> bool:
        """Whether the setting's present value orders this step."""
        if self._check or not self._is_drop:
            return bool(self._check) and stored == self._check.encode()
        # A dropped key's id is forgotten. With one key left, a wrong id can't leave an old key valid.
        return len(self._own) == 1 and (self._key.isdecimal() or stored.decode(errors="replace") == self._key)

    def wait_until_safe(self) -> None:
        """Wait until all online hosts have taken the step before this one, unless nobody has ordered that."""
        if not self._check:
            return
        if not self._is_drop:
            self._wait(lambda checks: self._check in checks, f"to load key {self._key}")
        elif self._ordered_active_key() != self._check:
            self._wait(lambda checks: checks[0] != self._check, f"to stop using key {self._key}")

    def wait_until_taken(self, check: str) -> None:
        """Wait until all online hosts have obeyed the setting's value. They go on trying, so a timeout only warns."""
        what = f"to {'drop' if self._is_drop else 'use'} key {self._key}"
        if late := self._wait(lambda checks: check not in checks if self._is_drop else checks[0] == check, what):
            say(
                f"l2sync: warning: the step is stored, but still waits for {', '.join(late)} {what}; see l2sync status",
                err=True,
            )

    def _ordered_active_key(self) -> str:
        ordered = self._client.ask(GetSettingQuery(USE_KEY), SettingInfo).value
        return next((one for one in self._own if one.check.encode() == ordered), self._own[0]).check

    def _wait(self, is_ready: Callable[[Sequence[str]], bool], what: str) -> list[str]:
        """Poll each host's check values; returns the hosts that are not ready in time."""
        mention_at = time.monotonic() + _QUIET_S
        while True:
            hosts = keys_by_host(self._client).items()
            late = sorted(name for name, keys in hosts if not (keys and is_ready([key.check for key in keys])))
            if not late or time.monotonic() >= self._deadline:
                return late
            if time.monotonic() >= mention_at:
                say(f"l2sync: waiting for {', '.join(late)} {what}", err=True)
                mention_at = float("inf")
            time.sleep(POLL_S)
