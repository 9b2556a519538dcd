"""Declarations of workloads: what is kept when several people change them."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from l2sync.client.errors import RequestFailed
from l2sync.schema.workloads import Engine, Workload, unit_of
from l2sync.workloads.store import WorkloadStore

from .quorum_settings import QuorumSettings

SHOP = Workload(name="shop", command=("serve", "8080"), tree="www")


async def test_a_workload_that_was_added_is_listed_with_a_number_that_stays() -> None:
    store = WorkloadStore(QuorumSettings())
    added = await store.add(SHOP)
    second = await store.add(replace(SHOP, name="둘째"))
    changed = await store.change("shop", lambda one: replace(one, wanted="stopped", number=99, name="other"))
    assert await store.all() == {"shop": changed, "둘째": second}
    assert (changed.number, changed.name, changed.wanted) == (added.number, "shop", "stopped")
    assert 0 < added.number < second.number


async def test_a_name_is_taken_once() -> None:
    store = WorkloadStore(QuorumSettings())
    await store.add(SHOP)
    with pytest.raises(RequestFailed, match="there is a workload shop already") as refused:
        await store.add(SHOP)
    assert refused.value.code == "exists"


async def test_two_changes_at_once_are_both_made() -> None:
    link = QuorumSettings()
    store = WorkloadStore(link)
    await store.add(SHOP)
    link.before_write.append(store.change("shop", lambda one: replace(one, cpu=2)))
    await store.change("shop", lambda one: replace(one, memory=1 << 30))
    both = await store.get("shop")
    assert (both.cpu, both.memory) == (2, 1 << 30)


async def test_a_workload_without_a_tree_may_move_to_any_host() -> None:
    # Given one that runs, and one whose tree the other host may lack
    link = QuorumSettings()
    store = WorkloadStore(link)
    await store.add(replace(SHOP, tree=""))
    link.run_on("web1", tree="", replicas=())
    assert (await store.move("shop", "web2")).host == "web2"
    await store.change("shop", lambda one: replace(one, tree="www"))
    link.run_on("web1", replicas=("web1",))
    with pytest.raises(RequestFailed, match="may lack the workload's latest data"):
        await store.move("shop", "web2")


async def test_a_workload_stays_where_it_is_if_the_other_host_is_not_there() -> None:
    store = WorkloadStore(QuorumSettings())
    before = await store.add(replace(SHOP, tree=""))
    with pytest.raises(RequestFailed, match="no host web9 is online"):
        await store.move("shop", "web9")
    assert await store.get("shop") == before


async def test_a_removed_workload_is_gone() -> None:
    store = WorkloadStore(QuorumSettings())
    await store.add(SHOP)
    await store.remove("shop")
    assert await store.all() == {}
    for request in (store.get("shop"), store.remove("shop")):
        with pytest.raises(RequestFailed, match="there is no workload shop") as refused:
            await request
        assert refused.value.code == "not_found"


@pytest.mark.parametrize("engine", ["libvirt", "systemd"])
async def test_two_workloads_cannot_run_the_same_machine_or_unit(engine: Engine) -> None:
    link = QuorumSettings()
    store = WorkloadStore(link)
    await store.add(Workload(name="shop", engine=engine, unit="win"))
    with pytest.raises(RequestFailed, match="is already used by the workload shop"):
        await store.add(Workload(name="win", engine=engine))
    await store.add(Workload(name="other", engine=engine))
    with pytest.raises(RequestFailed, match="is already used by the workload shop"):
        await store.change("other", lambda one: replace(one, unit="win"))
    assert (await store.stop("shop")).wanted == "stopped"


@pytest.mark.parametrize("runs", [True, False])
async def test_the_last_run_goes_with_the_workload_unless_a_host_still_ends_it(runs: bool) -> None:
    link = QuorumSettings()
    store = WorkloadStore(link)
    await store.add(SHOP)
    link.run_on("web2")
    if not runs:
        link.locks = []  # web2 has failed for good
    await store.remove("shop")
    assert bool((await store.last_run("shop")).host) is runs


@pytest.mark.parametrize(
    ("wrong", "reason"),
    [
        (Workload(name="shop"), "a command is missing"),
        (Workload(name="shop", engine="libvirt", command=("true",)), "shop has its own"),
        (Workload(name="shop", engine="systemd", command=("",)), "a command is missing"),
        (Workload(name="shop", command=("true",), user="www-data"), "the engine process takes no user"),
        (Workload(name="shop", engine="systemd", user="www-data"), "a user needs a command"),
        (Workload(name="shop", engine="systemd", command=("true",), user="root"), "no host runs a command as root"),
        (Workload(name="shop", engine="systemd", command=("true",), user="33"), "33 is no user name"),
        (Workload(name="shop", engine="systemd", command=("true",), user="a b"), "a b is no user name"),
        (Workload(name="../shop", command=("true",)), "no name"),
        (Workload(name="shop\n", command=("true",)), "no name"),
        (Workload(name="shop", command=("true", "\0")), "NUL"),
        (Workload(name="shop", engine="libvirt", unit="x\nstart other"), "unit"),
        (Workload(name="shop", engine="libvirt", unit="--all"), "unit"),
        (Workload(name="shop", command=("true",), cpu=-1), "cpu"),
    ],
)
async def test_a_workload_that_cannot_run_is_refused_with_the_reason(wrong: Workload, reason: str) -> None:
    store = WorkloadStore(QuorumSettings())
    with pytest.raises(RequestFailed, match=reason) as refused:
        await store.add(wrong)
    assert refused.value.code == "bad_request"
    assert await store.all() == {}


def test_a_unit_of_systemd_is_always_one_of_ours() -> None:
    assert unit_of(Workload(name="web", engine="systemd")) == "l2sync-workload@web.service"
    assert unit_of(Workload(name="web", engine="systemd", unit="../ssh")) == r"l2sync-workload@..\x2fssh.service"
