"""Settings of the quorum order the steps of a key rotation, and the key file stays as it is."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from l2sync.agent.config.errors import ConfigError
from l2sync.agent.host.coalesced_timers import CoalescedTimers
from l2sync.agent.host.key_steps import KEY_STEPS, NAME, KeySteps, check_of, load_steps
from l2sync.agent.runtime.key_rotation import KeyRotation
from l2sync.frames import NOID, Keyring, KnownKey, key_check
from tests.rig.agent_parts import ignore

OLD, NEW, OTHER = b"o" * 32, b"n" * 32, b"x" * 32
IN_FILE = {1: OLD, 2: NEW}


def peer(**keys: bytes) -> Any:
    """An online peer with these keys, the one in use first."""
    return SimpleNamespace(name="web2", keys=tuple(KnownKey(int(key[1:]), key_check(keys[key])) for key in keys))


class Host:
    """A node with one peer, and its key rotation."""

    def __init__(self, state_dir: Path, keys: dict[int, bytes], other: Any) -> None:
        self.online = [other]
        steps = load_steps(state_dir)
        in_force = steps.apply(keys)
        self.keyring = Keyring("web", in_force, next(iter(in_force)))
        self.away: list[str] = []
        self.cluster = SimpleNamespace(id=1)
        node: Any = SimpleNamespace(
            cluster=self.cluster,
            ctx=SimpleNamespace(online=lambda: self.online),
            keyring=self.keyring,
            keys_changed=lambda: None,
        )
        self.rotation = KeyRotation(
            node,
            keys,
            steps,
            lambda steps: KEY_STEPS.save(state_dir, steps),
            lambda: self.away,
            ignore,
            CoalescedTimers(),
        )

    def keys(self) -> list[int]:
        """The ids of its keys, the one in use first."""
        return [key_id for key_id, _ in self.keyring.known()]


async def until(true: Callable[[], bool]) -> None:
    """Wait for a thread that writes the steps. It needs real time, which a clock that jumps does not give it."""
    for _ in range(3000):
        if true():
            return
        await trio.to_thread.run_sync(time.sleep, 0.01)
    raise AssertionError("this never came true")


async def test_a_key_is_used_and_the_old_one_dropped_for_good(tmp_path: Path) -> None:
    host = Host(tmp_path, IN_FILE, peer(k2=NEW, k1=OLD))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(host.rotation.run)
        with pytest.raises(ValueError, match="key 1 is in use"):
            host.rotation.choose("1", drop=True)
        host.rotation.order(check_of(NEW), None)
        await until(lambda: host.keys() == [2, 1])
        assert host.rotation.choose("1", drop=True) == host.rotation.choose(check_of(OLD), drop=True) == check_of(OLD)
        host.rotation.order(check_of(NEW), check_of(OLD))
        await until(lambda: host.keys() == [2])
        # Also when the settings are deleted, or the same file is read again
        host.rotation.order(None, None)
        host.rotation.renew(IN_FILE)
        await until(lambda: load_steps(tmp_path).use == "")
        assert host.keys() == [2]
        nursery.cancel_scope.cancel()
    # And after a restart, before any setting is known
    assert Host(tmp_path, IN_FILE, peer(k2=NEW)).keys() == [2]


async def test_a_standing_order_leaves_a_later_key_with_the_same_id_alone(
    tmp_path: Path, autojump_clock: object
) -> None:
    host = Host(tmp_path, IN_FILE, peer(k2=NEW, k1=OLD))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(host.rotation.run)
        host.rotation.order(check_of(NEW), check_of(OLD))
        await until(lambda: host.keys() == [2])
        # When the next rotation adds a key that gets the id of the first one
        host.online = [peer(k2=NEW, k1=OTHER)]
        host.rotation.renew({2: NEW, 1: OTHER})
        await trio.to_thread.run_sync(time.sleep, 0.1)  # real time, for the thread that writes steps
        assert host.keys() == [2, 1]
        nursery.cancel_scope.cancel()


async def test_a_step_waits_until_it_cuts_off_nobody(tmp_path: Path, autojump_clock: object) -> None:
    host = Host(tmp_path, IN_FILE, peer(k1=OLD))
    for name, told in (("2", "web2 has not loaded key 2"), ("3", "this host has no key 3; its keys: 1, 2")):
        with pytest.raises(ValueError, match=told):
            host.rotation.choose(name, drop=False)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(host.rotation.run)
        host.rotation.order(check_of(NEW), check_of(OLD))
        await trio.sleep(30)
        assert host.keys() == [1, 2]
        host.online = [peer(k1=OLD, k2=NEW)]
        await until(lambda: host.keys() == [2, 1])
        await trio.sleep(30)
        assert host.keys() == [2, 1], "the peer still seals with key 1"
        host.online = [peer(k2=NEW, k1=OLD)]
        await until(lambda: host.keys() == [2])
        nursery.cancel_scope.cancel()


async def test_a_file_of_dropped_keys_ends_nothing(tmp_path: Path, autojump_clock: object) -> None:
    KEY_STEPS.save(tmp_path, steps := KeySteps(dropped=(key_check(OLD).hex(), key_check(NEW).hex())))
    host = Host(tmp_path, IN_FILE, peer(k1=OLD, k2=NEW))
    with trio.move_on_after(60):
        host.rotation.order(None, check_of(NEW))
        await host.rotation.run()
    assert host.keys() == [1, 2] and load_steps(tmp_path) == steps


def test_a_new_key_with_the_id_of_a_dropped_one_counts() -> None:
    steps = KeySteps(dropped=(key_check(OLD).hex(),))
    assert steps.apply({1: OTHER, 2: NEW}) == {1: OTHER, 2: NEW}
    # And a host whose file has dropped keys only is alone with them, but runs
    assert steps.apply({1: OLD}) == {1: OLD}


async def test_a_marked_key_is_used_when_all_hosts_have_it(tmp_path: Path, autojump_clock: object) -> None:
    host = Host(tmp_path, IN_FILE, peer(k1=OLD))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(host.rotation.run)
        host.rotation.order(check_of(OLD), None)  # left from an earlier rotation by the quorum
        host.rotation.switch_to(2)
        for host.online, host.away in (([peer(k1=OLD)], []), ([peer(k1=OLD, k2=NEW)], ["web3"])):
            await trio.sleep(30)
            await trio.to_thread.run_sync(time.sleep, 0.1)  # real time, for the thread that writes steps
            assert host.keys() == [1, 2]
        host.away = []
        await until(lambda: host.keys() == [2, 1])
        nursery.cancel_scope.cancel()
    assert Host(tmp_path, IN_FILE, peer(k2=NEW)).keys() == [2, 1], "others may drop the old key during a restart"


async def test_the_switch_to_a_marked_key_ends_with_the_mark(tmp_path: Path, autojump_clock: object) -> None:
    host = Host(tmp_path, IN_FILE, peer(k2=NEW, k1=OLD))
    host.away = ["web3"]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(host.rotation.run)
        host.rotation.switch_to(2)
        await until(lambda: host.keys() == [2, 1])
        host.rotation.switch_to(None)
        await until(lambda: host.keys() == [1, 2])
        assert load_steps(tmp_path) == KeySteps()
        nursery.cancel_scope.cancel()


def test_damaged_steps_are_not_passed_over(tmp_path: Path) -> None:
    (tmp_path / NAME).write_text("{")
    with pytest.raises(ConfigError, match="copy the key file from another host"):
        load_steps(tmp_path)


async def test_no_step_is_taken_before_the_others_are_known(tmp_path: Path, autojump_clock: object) -> None:
    """As after a restart: nobody is online yet, so nobody could object."""
    host = Host(tmp_path, IN_FILE, peer(k2=NEW, k1=OLD))
    host.online, host.cluster.id = [], NOID
    async with trio.open_nursery() as nursery:
        nursery.start_soon(host.rotation.run)
        host.rotation.order(check_of(NEW), check_of(OLD))
        await trio.sleep(30)
        assert host.keys() == [1, 2]
        # Nor is a key dropped while a host is away that may still use it
        host.cluster.id, host.away = 1, ["web3"]
        await until(lambda: host.keys() == [2, 1])
        await trio.sleep(30)
        assert host.keys() == [2, 1]
        host.away = []
        await until(lambda: host.keys() == [2])
        nursery.cancel_scope.cancel()
