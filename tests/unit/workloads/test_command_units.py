"""Commands under systemd: how they are stored and placed, and what the launcher refuses."""

from __future__ import annotations

import json
import os
import pwd
import socket
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace as change

from l2sync.cli.commands.workload_launch import read_policy
from l2sync.compat.batu.start_command import command_of, with_command
from l2sync.schema.workloads import (
    HealthCheck,
    Offer,
    Run,
    Workload,
    decode_workload,
    encode_workload,
    required_engines,
    unit_of,
)
from l2sync.workloads.launcher import (
    MAX_ORDER,
    Launcher,
    LaunchOrder,
    LaunchRefused,
    Policy,
    update_link,
    writable_path,
)
from l2sync.workloads.offers import OfferPublisher
from l2sync.workloads.placement import PlacementInput, eligible_hosts, start_blocker
from l2sync.workloads.snapshot import ClusterSnapshot, poll_snapshot
from l2sync.workloads.store import WorkloadStore
from l2sync.workloads.view import describe

from .quorum_settings import QuorumSettings

SHOP = Workload(name="shop", engine="systemd", command=("serve",), user="nobody", tree="www")
ORDER = LaunchOrder(SHOP, 7, "/srv/www")
REMEDY = "l2sync service enable workloads --engine systemd --allow-user nobody"
GATE_UID = 54321
ALLOWS = Offer(engines=("systemd",), users={"nobody": ""})
HERE = PlacementInput(
    "web1",
    declared=SHOP,
    engines=frozenset({"systemd"}),
    online=frozenset({"web1", "web2"}),
    tree_state="in sync",
    offers={"web1": ALLOWS, "web2": ALLOWS},
)


async def test_a_command_is_stored_under_an_engine_that_earlier_releases_skip() -> None:
    added = await WorkloadStore(QuorumSettings()).add(change(SHOP, user=""))
    assert (added.user, unit_of(added)) == ("nobody", "l2sync-command@shop.service")
    assert json.loads(encode_workload(added))["engine"] not in ("process", "systemd", "libvirt")
    assert decode_workload(encode_workload(added)) == added
    assert json.loads(encode_workload(Workload(name="shop", engine="systemd"))) == {"name": "shop", "engine": "systemd"}


def test_a_health_check_needs_no_other_engine() -> None:
    assert required_engines(change(SHOP, health_check=HealthCheck(command="true"))) == ("systemd",)


def test_a_batu_client_that_sends_the_command_back_changes_nothing() -> None:
    assert change(with_command(SHOP, command_of(SHOP)), extra={}) == SHOP


@pytest.mark.parametrize(
    ("offer", "reason"),
    [
        (None, f"or one older than 0.2.0: there, run {REMEDY}"),
        (Offer(engines=("process",), users={"nobody": ""}), f"does not run the engine systemd: there, run {REMEDY}"),
        (Offer(engines=("systemd",)), f"web2 does not allow the user nobody: there, run {REMEDY}"),
        (Offer(engines=("systemd",), users={"nobody": "there is no user"}), "on web2, there is no user"),
    ],
)
def test_a_host_that_refuses_the_user_is_no_place_to_fail_over_to(offer: Offer | None, reason: str) -> None:
    run = Run(host="web1", token=1, tree="www", replicas=("web1", "web2"), lag_s={"web2": 1})
    inputs = replace(HERE, run=run, holder="web1")
    assert eligible_hosts(inputs) == {"web1", "web2"} and describe(inputs, 0).lag_s == {"web2": 1}
    inputs = replace(inputs, offers={"web1": ALLOWS} | ({"web2": offer} if offer else {}))
    assert eligible_hosts(inputs) == {"web1"} and start_blocker(inputs) == ""
    assert reason in start_blocker(replace(inputs, host="web2"))
    shown = describe(inputs, 0)
    assert (shown.replicas, shown.lag_s) == (("web1",), {}) and reason in shown.refusals["web2"]
    alone = describe(replace(inputs, host="web2", holder="", online=frozenset({"web2"})), 100)
    assert alone.why.startswith("no host can run it") and reason in alone.why


def test_the_advice_for_a_confined_process_names_the_release() -> None:
    confined = Workload(name="shop", command=("serve",), rights="basic")
    assert "0.2.0 or later" in describe(PlacementInput("web1", declared=confined, online=HERE.online), 100).why


async def test_a_gate_publishes_its_offer_once_there_are_workloads_and_withdraws_it() -> None:
    agent = QuorumSettings()
    publisher = OfferPublisher(agent)

    async def publish() -> dict[str, Offer]:
        await publisher.publish(await poll_snapshot(agent, ClusterSnapshot(), 0), ("systemd",), ("root", "no-such"))
        return (await poll_snapshot(agent, ClusterSnapshot(), 0)).offers

    assert await publish() == {}
    await WorkloadStore(agent).add(SHOP)
    users = (await publish())["web1"].users
    assert "root's user or group id" in users["root"] and "there is no user no-such" in users["no-such"]
    await publisher.withdraw()
    assert await publish() == {}


@pytest.mark.parametrize(
    ("workload", "reason"),
    [
        (change(SHOP, user="daemon"), "does not allow the user daemon"),
        (change(SHOP, user=""), "does not allow the user"),
        (change(SHOP, user="root"), "no host runs a command as root"),
        (change(SHOP, user="no-such"), "there is no user no-such"),
        (change(SHOP, name="other"), "not for l2sync-command@shop.service"),
        (change(SHOP, command=()), "not for l2sync-command@shop.service"),
        (change(SHOP, command=("a\0b",)), "NUL"),
    ],
)
def test_the_launcher_refuses_an_order_that_the_host_does_not_allow(workload: Workload, reason: str) -> None:
    with pytest.raises(LaunchRefused, match=reason):
        Launcher("shop").check(change(ORDER, workload=workload), Policy(("nobody", "root", "no-such"), ()), GATE_UID)


def test_the_launcher_refuses_the_ids_of_root_and_the_gate(monkeypatch: pytest.MonkeyPatch) -> None:
    launcher, policy, nobody = Launcher("shop"), Policy(("nobody",), ()), pwd.getpwnam("nobody")
    assert launcher.check(ORDER, policy, GATE_UID).entry == nobody
    with pytest.raises(LaunchRefused, match="the gate's user"):
        launcher.check(ORDER, policy, nobody.pw_uid)
    monkeypatch.setattr(os, "getgrouplist", lambda user, group: [group, 0])
    with pytest.raises(LaunchRefused, match="root's user or group id"):
        launcher.check(ORDER, policy, GATE_UID)


@pytest.mark.parametrize(
    ("sent", "is_gate", "reason"),
    [
        (msgspec.json.encode(ORDER) + b"\n", False, "only the main process"),
        (msgspec.json.encode(ORDER) + b"\n", True, "lacks its sockets"),
        (msgspec.json.encode(change(ORDER, directory="a")) + b"\n", True, "not valid"),
        (b"[" * (MAX_ORDER // 8), True, "not valid"),
        (b"", True, "not valid"),
    ],
    ids=["stranger", "no sockets", "relative", "nested", "empty"],
)
def test_the_launcher_takes_only_a_whole_order_from_the_gate(sent: bytes, is_gate: bool, reason: str) -> None:
    gate, unit = socket.socketpair()
    with gate, unit, pytest.raises(LaunchRefused, match=reason):
        gate.sendall(sent)
        gate.shutdown(socket.SHUT_WR)
        Launcher("shop").receive(unit, os.getpid() + (not is_gate))


def test_a_configuration_that_others_can_change_allows_nothing(tmp_path: Path) -> None:
    config = tmp_path / "l2sync.toml"
    config.write_text('[gate]\nworkloads = ["systemd"]\nworkload_users = ["nobody"]\n')
    config.chmod(0o664)
    with pytest.raises(LaunchRefused, match="can change"):
        read_policy(config)


def test_only_a_configured_tree_is_an_exception_to_the_sandbox(tmp_path: Path) -> None:
    policy, link = Policy((), ("/etc/site/", "/srv/www")), tmp_path / "link"
    assert [writable_path(one, policy) for one in ("/etc/site", "/etc", "/srv/www")] == ["/etc/site", "", ""]
    changes = [update_link(link, one) for one in ("", "/etc/site", "/etc/site", "/usr/site", "", "")]
    assert changes == [False, True, False, True, True, False] and not link.is_symlink()
