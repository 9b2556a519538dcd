"""The end of a key rotation on one host: wait until no host needs the old key, and remove it."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence

from l2sync.agent.host.key_file import KeyFile
from l2sync.agent.host.key_steps import check_of
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.base.output import say

from .host_keys import HostKeys, import_line

_POLL_S = 0.25
_QUIET_S = 3.0
"""A wait that is no longer than a few pings is not mentioned."""


class KeyRetirement:
    """Takes the remaining steps of a rotation. The agent checks each of them again when it reloads.

    ``force``: hosts that are away don't count. All methods raise what `HostKeys` does.
    """

    def __init__(self, host: HostKeys, force: bool, timeout_s: float) -> None:
        self._host, self._force = host, force
        self._deadline = time.monotonic() + timeout_s
        self._import_line = import_line(host.config.node.name)

    def run(self) -> list[int]:
        """Leave only the new key in the file and in the agent. Returns the ids of the removed keys."""
        host, valid = self._host, self._host.valid_keys()
        host.status()
        host.agent.reload()  # the file may have been copied without one
        if len(valid) == 1:  # a setting of the quorum may have dropped the others
            (new,) = valid
        elif host.file.new in valid:
            self._switch(new := host.file.new)
        else:
            raise Failure(
                [
                    f"{host.path} has several keys, and none is marked as the new one",
                    f"If l2sync key rotate was run on HOST, run here: {import_line('HOST')}",
                    "If the rotation was begun with l2sync keygen --add, end it with --use and --drop",
                ]
            )
        if old := [key_id for key_id in host.file.keys if key_id != new]:
            host.replace(KeyFile({new: valid[new]}))
        return old

    def remaining_work(self) -> list[str]:
        """Lines that name the hosts on which the rotation is not finished."""
        status, lines = self._host.status(), []
        if unfinished := self._hosts_without(lambda checks: len(checks) == 1):
            lines.append(f"The old key is still valid on {unfinished}. Run there: l2sync key finish")
        if away := ", ".join(host.name for host in status.attendance.away):
            lines.append(f"Away, and perhaps without the new key: {away}. When back, run there: {self._import_line}")
        return lines or ["The rotation is complete: no host accepts the old key."]

    def _switch(self, new: int) -> None:
        """Make this host use the new key, and wait until all others do."""
        keys = self._host.valid_keys()
        check = check_of(keys[new])
        self._wait(lambda checks: check in checks, f"to load key {new}", f"run there: {self._import_line}")
        # The other agents follow as soon as one host uses the key.
        self._host.replace(KeyFile({new: keys[new]} | keys, new))
        remedy = f"run l2sync key finish there; on 0.3.0 or older: l2sync keygen --use {new} KEY_FILE && l2sync reload"
        self._wait(lambda checks: checks[0] == check, f"to use key {new}", remedy)

    def _wait(self, is_ready: Callable[[Sequence[str]], bool], what: str, remedy: str) -> None:
        mention_at = time.monotonic() + _QUIET_S
        while True:
            late = self._hosts_without(is_ready)
            self._require_all_online()  # afterwards, so that a host that has just left is not missed
            if not late:
                return
            if time.monotonic() >= self._deadline:
                raise Failure(f"timed out waiting for {late} {what}; {remedy}", Code.TIMEOUT)
            if time.monotonic() >= mention_at:
                say(f"l2sync: waiting for {late} {what}", err=True)
                mention_at = float("inf")
            time.sleep(_POLL_S)

    def _hosts_without(self, is_ready: Callable[[Sequence[str]], bool]) -> str:
        """The names of the online hosts, with this one, whose keys' check values don't meet a condition."""
        status = self._host.status()
        hosts = {peer.name: peer.keys for peer in status.peers if peer.state == "online"}
        hosts[status.node.name] = status.node.keys
        checks = {name: [key.check for key in keys] for name, keys in hosts.items()}
        return ", ".join(name for name in sorted(checks) if not (checks[name] and is_ready(checks[name])))

    def _require_all_online(self) -> None:
        if not self._force and (away := ", ".join(host.name for host in self._host.status().attendance.away)):
            raise Failure(
                [
                    f"the old key stays, since these hosts are away and may need it: {away}",
                    "Repeat this when they are back and have the new key. To go on without them: --force",
                ]
            )
