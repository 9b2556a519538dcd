"""One key holder under many names and made-up addresses: what all of them have a node hold is bounded in total.

What is counted is what the node counts itself, and every object that it refers to: `sizes.held` knows nothing of the
node's own account.
"""

from __future__ import annotations

import dataclasses
from random import Random

import pytest

from l2sync.cluster import Budget
from l2sync.cluster.base.ban_list import MOST
from l2sync.cluster.membership.new_name_limit import NewNameLimit
from l2sync.frames import (
    NOID,
    Ban,
    Echo,
    Entries,
    Hello,
    Kind,
    Lock,
    Part,
    Purpose,
    Register,
    pack_data,
    pack_prefix,
    pack_updtree,
)
from l2sync.frames.fragments import MORE
from l2sync.modtree import pack_entry
from l2sync.node import Node
from tests.rig.world import MS, SECOND, Host, World

from .byzantine import WWW, Byzantine, number
from .sizes import held
from .test_memory import big_entry
from .worlds import accused, attacked, honest, node, work_goes_on

BUDGET = 4 << 20
CLAIM_PATHS = 400


class Name(Byzantine):
    """One of the names of a member: a session of its own, from an Ethernet address of its own."""

    def __init__(self, world: World, host: Host, one: int, rng: Random) -> None:
        super().__init__(world, host)
        self.name, self.one, self.own = f"fake{one}", one, rng.getrandbits(64)
        self.port = world.plug_in(lambda frame, source: None)
        self.own_serial = self.place = 0

    def speak(self, kind: int, body: bytes, to: Host | None = None, src: int | None = None) -> None:
        """A frame in this name."""
        frame = self.keyring.seal(
            kind,
            1000 + self.one if src is None else src,
            NOID if to is None else number(to),
            self.own,
            self.own_serial,
            body,
        )
        self.own_serial += 1
        self.world.segment.transmit(self.port, frame, None, self.world.now)

    def join(self) -> None:
        """Become a member: who has the key can read all nonces, and so echo them."""
        echoes = tuple(
            Echo(node(h).cluster.session, node(h).cluster.cluster_state.nonces.tell(self.world.now))
            for h in honest(self.world)
        )
        nonce = self.own.to_bytes(8, "big")
        self.speak(Kind.HELLO, Hello(self.name, nonce).pack(), src=NOID)
        self.speak(Kind.REGISTER, Register(self.name, nonce, 0, echoes).pack())

    def message(self, kind: int, piece: bytes, more: bool) -> None:
        """A fragment on the stream to all."""
        self.speak(kind, pack_prefix(self.place, MORE if more else 0) + piece)
        self.place += 1


def many_names(count: int) -> tuple[World, list[Name]]:
    """A cluster whose honest nodes have little room, and so many names of one hostile member."""
    world, mallory = attacked()
    for host in honest(world):
        node(host).cluster.cluster_state.budget.most = BUDGET
    rng = Random(4)
    names = [Name(world, mallory.host, one, rng) for one in range(count)]
    for name in names:
        name.join()
        world.run(20 * MS)
    placed = {peer.name for peer in node(world.hosts[0]).ctx.online()}
    assert {name.name for name in names} <= placed
    return world, names


def owed(one: Node) -> int:
    """What a node counts itself."""
    return one.cluster.cluster_state.budget.total


def check(world: World, before: list[int]) -> None:
    """What the honest nodes hold is within their budget, by their own account and by what can be found."""
    for host, size in zip(honest(world), before, strict=True):
        assert owed(node(host)) <= BUDGET
        assert held(node(host)) - size < 1.5 * BUDGET


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.parametrize("count", [16, 48])
def test_unfinished_messages_of_many_names_are_bounded_together_and_end_by_time(count: int) -> None:
    """Given names that each begin a message of half a megabyte and do not end it, then a node holds no more than its
    budget, work goes on at once, and half a minute later nothing is held of them any more."""
    world, names = many_names(count)
    before = [held(node(host)) for host in honest(world)]
    piece = bytes(1400)
    for _ in range((512 << 10) // len(piece)):
        for name in names:
            name.message(Kind.UPDTREE, piece, more=True)
        world.run(2 * MS)
        assert all(owed(node(host)) <= BUDGET for host in honest(world))
    check(world, before)
    for host in honest(world):
        assert node(host).cluster.counters["debtors_dropped"] > 0
    assert work_goes_on(world, b"meanwhile")
    world.run(35 * SECOND)
    assert all(owed(node(host)) < 1 << 16 for host in honest(world))
    assert not {peer for host in honest(world) for peer in node(host).cluster.cluster_state.violations} & {
        "web0",
        "web1",
    }


@pytest.mark.system
@pytest.mark.slow
def test_fragments_before_which_something_lacks_are_bounded_together_and_end_by_time() -> None:
    world, names = many_names(24)
    before = [held(node(host)) for host in honest(world)]
    for name in names:
        name.place += 1
    for _ in range(200):
        for name in names:
            name.message(Kind.UPDTREE, bytes(1400), more=False)
        world.run(2 * MS)
    check(world, before)
    assert work_goes_on(world, b"meanwhile")
    world.run(35 * SECOND)
    assert all(owed(node(host)) < 1 << 16 for host in honest(world))


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.extended
def test_claims_of_many_names_are_bounded_together() -> None:
    world, names = many_names(24)
    before = [held(node(host)) for host in honest(world)]
    for round_ in range(8):
        for name in names:
            paths = tuple(b"%d/%d/%d-" % (name.one, round_, at) + b"x" * 60 for at in range(CLAIM_PATHS))
            body = Lock(round_ + 1, 50, 7, Purpose.BATCH, paths).pack()
            pieces = [body[at : at + 1400] for at in range(0, len(body), 1400)]
            for at, piece in enumerate(pieces):
                name.message(Kind.LOCK, piece, more=at + 1 < len(pieces))
            world.run(2 * MS)
    check(world, before)
    assert work_goes_on(world, b"after")


@pytest.mark.system
@pytest.mark.slow
def test_tiny_parts_of_chunks_count_as_what_they_take() -> None:
    """A part of one byte takes a hundred: told by thousands, they must not pass for nothing."""
    world, mallory = attacked()
    for host in honest(world):
        node(host).cluster.cluster_state.budget.most = BUDGET
    before = [held(node(host)) for host in honest(world)]
    mallory.lock(1, b"big")
    mallory.offer(1, big_entry(mallory.node, b"big", 200, 1 << 20))
    world.run(200 * MS)
    for generation in range(800):
        record = b"".join(tiny_part(0, 100 * generation + at) for at in range(100))
        mallory.say(Kind.DATA, pack_data(1, generation, 1, 0, (b"\0" + len(record).to_bytes(4, "big") * 2) + record))
        world.run(2 * MS)
    check(world, before)
    assert work_goes_on(world, b"after")


def tiny_part(chunk: int, offset: int) -> bytes:
    """A record of one byte."""
    return chunk.to_bytes(4, "big") + offset.to_bytes(4, "big") + (1).to_bytes(4, "big") + b"x"


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.extended
def test_who_sends_much_and_finishes_it_is_neither_dropped_nor_accused() -> None:
    """Given names that leave messages unfinished, when an honest node sends more than the whole budget, then it is the
    others that have to make room."""
    world, names = many_names(16)
    first = world.hosts[0]
    # At an unlimited rate the window alone would exceed this small budget, before the others hold any of it.
    node(first).outgoing_batches.pacing.limit(8_000_000)
    world.write(first, b"large", Random(1).randbytes(3 * BUDGET))
    for _ in range(400):
        for name in names:
            name.message(Kind.UPDTREE, bytes(1400), more=True)
        world.run(10 * MS)
    assert world.run(60 * SECOND, lambda: world.hosts[1].disk.tree().get(b"large") is not None)
    second = node(world.hosts[1])
    assert not any("web0" in str(n.fields.get("peer", "")) for n in world.hosts[1].notes if n.event == "peer_offline")
    assert "web0" not in second.cluster.cluster_state.violations


def test_the_largest_debt_goes_first_and_what_was_finished_counts_for_its_sender() -> None:
    budget = Budget(100)
    budget.hold(1, "messages", 60)
    budget.finish(1, 50, SECOND)
    budget.hold(2, "messages", 30)
    assert budget.debtor(SECOND) is None
    budget.hold(3, "messages", 20)
    assert budget.debtor(SECOND) == 2, "the first has finished nearly as much as it owes"
    assert budget.debtor(100 * SECOND) == 1, "which is long ago"
    budget.forget(1)
    assert budget.total == 50 and budget.debtor(SECOND) is None
    budget.waiting = 60
    assert budget.debtor(SECOND) == 2, "what waits for the disk takes room"
    budget.allow(2, 20)
    assert not budget.exceeded and budget.allowance(2) == 20 and budget.allowance(3) == 0
    budget.hold(2, "messages", 0)
    budget.hold(3, "messages", 0)
    assert budget.total == 0 and budget.debtor(SECOND) is None


@pytest.mark.system
def test_new_names_come_at_a_time_as_a_cluster_does_and_then_so_many_a_minute() -> None:
    world, names = many_names(2)
    cluster_state = node(world.hosts[0]).cluster.cluster_state
    known = len(cluster_state.registry)
    cluster_state.settings = dataclasses.replace(cluster_state.settings, most_new_names=8, new_names_per_minute=6)
    places = node(world.hosts[0]).cluster.membership.peer_table
    places.new_names = NewNameLimit(cluster_state.settings)
    rng = Random(5)
    more = [Name(world, names[0].host, 100 + one, rng) for one in range(30)]
    for name in more:
        name.join()
        world.run(20 * MS)
    assert len(cluster_state.registry) <= known + 9 and cluster_state.counters["names_refused"] > 0
    world.run(70 * SECOND)
    for name in more:
        name.join()
        world.run(20 * MS)
    assert known + 12 <= len(cluster_state.registry) <= known + 18
    assert not accused(world) or work_goes_on(world, b"after")


@pytest.mark.deep
@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_all_tables_at_once_are_bounded_against_one_member_under_many_names(seed: int) -> None:
    """Given names that claim, ban, offer, begin messages and parts of frames and data, each as much as it may, in any
    order, then every table keeps its bounds, no honest node is accused, and work goes on when they fall silent."""
    world, names = many_names(24)
    before = [held(node(host)) for host in honest(world)]
    rng = Random(seed)
    for step in range(1500):
        rng.choice(ACTS)(rng.choice(names), step, rng)
        if step % 20 == 0:
            world.run(3 * MS)
            assert all(owed(node(host)) <= BUDGET for host in honest(world))
    world.run(SECOND)
    check(world, before)
    for host in honest(world):
        cluster_state, table = node(host).cluster.cluster_state, node(host).cluster.locks
        assert len(cluster_state.bans) <= MOST and len(cluster_state.registry) <= cluster_state.settings.most_names
        assert all(table.size(session) < 2 * table.MOST_BYTES for session in cluster_state.sessions)
        assert not {"web0", "web1"} & set(cluster_state.violations)
    assert work_goes_on(world, b"after")


def claim(name: Name, step: int, rng: Random) -> None:
    paths = tuple(b"%d/%d" % (name.one, rng.getrandbits(30)) + b"y" * 90 for _ in range(rng.choice([1, 5, 10])))
    name.message(Kind.LOCK, Lock(step + 1, 50, WWW, Purpose.BATCH, paths).pack(), more=False)


def ban_some(name: Name, step: int, rng: Random) -> None:
    words = tuple((f"no{rng.getrandbits(20)}", True, 40 + step, f"by{rng.getrandbits(6)}") for _ in range(20))
    name.message(Kind.BAN, Ban(words).pack(), more=False)


def begin(name: Name, step: int, rng: Random) -> None:
    for _ in range(rng.choice([1, 20])):
        name.message(Kind.UPDTREE, bytes(1400), more=True)


def leave_out(name: Name, step: int, rng: Random) -> None:
    name.place += rng.choice([0, 0, 1])


def offer(name: Name, step: int, rng: Random) -> None:
    one = node(name.world.hosts[0])
    packed = (pack_entry(big_entry(one, b"n%d" % step, 20, 1 << 20, step)),)
    body = pack_updtree(WWW, rng.randrange(1, 70), Entries(rng.random() < 0.5, 0, packed))
    if len(body) < 1400:
        name.message(Kind.UPDTREE, body, more=False)


def data(name: Name, step: int, rng: Random) -> None:
    for at in range(10):
        record = tiny_part(rng.randrange(20), rng.randrange(1 << 20))
        content = b"\0" + len(record).to_bytes(4, "big") * 2 + record
        name.speak(Kind.DATA, pack_data(rng.randrange(1, 70), step * 10 + at, 1, 0, content))


def parts(name: Name, step: int, rng: Random) -> None:
    for _ in range(10):
        part = Part(Kind.UPDTREE, max(name.own_serial - 1, 0), rng.randrange(16), 16, bytes(1200))
        name.speak(Kind.PART, part.pack())


ACTS = (claim, ban_some, begin, leave_out, offer, data, parts)
