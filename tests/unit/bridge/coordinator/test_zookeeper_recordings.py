"""What ours writes where DiMint programs read, against all that those were seen to keep there.

Each line of `data/zookeeper.jsonl` has all nodes of ZooKeeper after one step of a case, by their paths.
"""

from __future__ import annotations

import json
import os
from collections.abc import Callable
from pathlib import Path
from posixpath import basename, dirname
from typing import Any

import pytest
from kazoo.exceptions import NodeExistsError

from l2sync.bridge.coordinator.base import HostRecord
from l2sync.compat.dimint.zookeeper_listing import ZookeeperListing

STEPS = map(json.loads, (Path(__file__).parent / "data/zookeeper.jsonl").read_text().splitlines())
TREES = {f"{one['case']}-{one['step']}": one["tree"] for one in STEPS}
OVERLORDS, NODES, MASTERS = "/dimint/overlord/host_list", "/dimint/node/list", "/dimint/node/role"
HERE = HostRecord("web1", "rack1", ("10.0.1.5:5557",))


class Recorded:
    """Stands for ZooKeeper, and its client. ``tree``: the JSON of each node; None: it has no data."""

    def __init__(self, tree: dict[str, Any]) -> None:
        self.tree = dict(tree)

    async def call(self, begin: Callable[[Any], Any]) -> Any:
        return begin(self)

    async def ensure_node(self, path: str, value: bytes) -> None:
        self.tree.setdefault(path, None)

    def get_children_async(self, path: str) -> list[str]:
        return [basename(one) for one in self.tree if dirname(one) == path]

    def get_async(self, path: str) -> tuple[bytes | None, None]:
        return self.tree[path] and json.dumps(self.tree[path]).encode(), None

    def create_async(self, path: str, value: bytes, ephemeral: bool) -> None:
        assert ephemeral
        if path in self.tree:
            raise NodeExistsError
        self.tree[path] = json.loads(value)


async def added_to(tree: dict[str, Any], clients: str = "10.0.1.5:5556") -> dict[str, Any]:
    """What a bridge adds. It must change nothing else."""
    zookeeper = Recorded(tree)
    await ZookeeperListing(zookeeper, "/dimint", [clients]).publish(HERE, is_bridge=True)
    assert {path: zookeeper.tree.pop(path) for path in tree} == tree
    return {path: value for path, value in zookeeper.tree.items() if value}


def form(entry: dict[str, Any]) -> set[tuple[str, type]]:
    return {(field, type(value)) for field, value in entry.items()}


@pytest.mark.parametrize("step", TREES)
async def test_ours_adds_entries_of_the_same_form_unless_their_overlord_runs(step: str) -> None:
    tree = TREES[step]
    without = {path: value for path, value in tree.items() if dirname(path) != OVERLORDS}
    assert without == tree or not await added_to(tree)
    ours = {dirname(path): form(value) for path, value in (await added_to(without)).items()}
    assert ours.keys() == {OVERLORDS, NODES, MASTERS}
    ours[MASTERS].add(("name", str))  # one node has made this field up, and the program keeps whatever it is told
    for path, value in tree.items():
        if value and dirname(dirname(path)) != MASTERS:  # ours has no entries for slaves
            assert form(value) <= ours[dirname(path)], path


async def test_an_entry_without_data_is_of_another_program() -> None:
    assert not await added_to({f"{OVERLORDS}/10.9.9.9:5556": None})


@pytest.mark.parametrize("clients", ["127.0.0.1:5556", "0.0.0.0:5556"])
async def test_no_address_is_shown_that_other_hosts_can_not_use(clients: str) -> None:
    assert f"{OVERLORDS}/{clients}" not in await added_to({}, clients)


async def test_nothing_is_told_of_the_process() -> None:
    assert os.getcwd() not in json.dumps(await added_to({}))
