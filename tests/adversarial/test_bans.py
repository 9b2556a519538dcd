"""Bans: cluster-wide, lasting, and heard of by whoever was away."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from l2sync.cluster import BanList, BanRecord
from l2sync.cluster.base.ban_list import MOST, MOST_BY, MOST_STRANGE
from l2sync.frames import Ban, Kind
from l2sync.node.api import BanRequest, ObeyBansRequest
from tests.rig.world import MS, SECOND, Host, World

from .worlds import attacked, content, named, node, work_goes_on


def ban(world: World, host: Host, name: str, banned: bool = True) -> str:
    """Ask a node to ban another; what it answers where it will not."""
    node(host).submit(BanRequest(77, name, banned), world.now)
    world.run(SECOND)
    return host.answers[77].detail


def sees(host: Host, name: str) -> bool:
    """Whether a host takes this node for a member."""
    return any(peer.name == name for peer in node(host).ctx.online())


def test_of_two_words_about_a_name_the_later_holds_in_whatever_order_they_are_heard() -> None:
    words = [BanRecord("x", True, 5, "a"), BanRecord("x", False, 5, "b"), BanRecord("x", True, 4, "c")]
    for order in (words, words[::-1], words[1:] + words[:1]):
        assert BanList(order).records() == (words[1],)
    assert not BanList(words).banned("x")


def test_a_list_that_is_full_forgets_lifted_bans_first() -> None:
    bans = BanList(BanRecord(f"n{i}", i > 0, i, f"a{i % 8}") for i in range(MOST))
    assert bans.take(BanRecord("new", True, 600, "a9"), lambda name: True) and bans.get("n0") is None
    assert bans.banned("n1") and bans.banned("new")


NODES = {f"real{i}" for i in range(300)} | {"web0", "web1", "web2"}
WORDS = st.builds(
    BanRecord,
    st.sampled_from([f"made-up{i}" for i in range(200)] + sorted(NODES)),
    st.booleans(),
    st.integers(0, 1 << 40),
    st.sampled_from(["web0", "web1", "web2", *(f"author{i}" for i in range(50))]),
)


@given(st.lists(WORDS, max_size=800), st.lists(st.sampled_from(sorted(NODES)), max_size=20, unique=True))
@settings(max_examples=50, deadline=None)
def test_whatever_was_heard_what_is_said_here_holds_and_the_list_is_bounded(
    heard: list[BanRecord], own: list[str]
) -> None:
    bans = BanList()
    for number, word in enumerate(heard):
        bans.take(word, NODES.__contains__)
        if number < len(own):
            assert bans.take(BanRecord(own[number], True, bans.latest() + 1, "web0", own=True), NODES.__contains__)
    stand = [record for record in bans.records() if record.own]
    assert {record.name for record in stand} <= set(own[: len(heard)]) and len(bans) <= MOST
    for name in own[: len(heard)]:
        record = bans.get(name)
        assert record is not None and (record.own or record.stamp > 0), "only a later word may have taken its place"
    strange = [record for record in bans.records() if record.name not in NODES]
    assert len(strange) <= MOST_STRANGE


def test_many_bans_by_one_author_cost_other_authors_nothing() -> None:
    bans = BanList()
    for number in range(100):
        assert bans.take(BanRecord(f"real{number}", True, number, "web1"), NODES.__contains__)
    for number in range(100, 300):
        bans.take(BanRecord(f"real{number}", True, number, "web2"), NODES.__contains__)
    for number in range(1000):
        bans.take(BanRecord(f"made-up{number}", True, 1000 + number, f"author{number}"), NODES.__contains__)
    assert all(bans.banned(f"real{number}") for number in range(100))
    assert sum(record.by == "web2" for record in bans.records()) == MOST_BY


@pytest.mark.slow
def test_made_up_bans_leave_room_for_those_of_users_on_every_node_and_after_restarts() -> None:
    """A member tells more bans of names that do not exist than a list holds; then a user bans that member."""
    world, mallory = attacked()
    first, second, bad = world.hosts
    time = node(bad).cluster.lamport
    for start in range(0, 2 * MOST, 30):
        records = tuple((f"made-up{n}", True, time + n + 1, f"by{n}") for n in range(start, start + 30))
        mallory.tell(Kind.BAN, Ban(records).pack())
        world.run(20 * MS)
    assert ban(world, first, bad.name) == ""
    for host in (first, second):
        assert not sees(host, bad.name) and len(node(host).cluster.cluster_state.bans) <= MOST
    for host in (first, second, bad):
        world.kill(host)
        world.start(host)
    world.run(15 * SECOND)
    assert not sees(first, bad.name) and not sees(second, bad.name) and sees(first, second.name)
    assert work_goes_on(world, b"good")


def test_who_says_that_all_have_left_has_nobody_forget_who_is_here() -> None:
    world, mallory = attacked()
    first, second, _ = world.hosts
    time = node(first).cluster.cluster_state.lamport
    for start in range(0, 1500, 50):
        names = (*(f"made-up{number}" for number in range(start, start + 50)), *(host.name for host in world.hosts))
        mallory.tell(Kind.BAN, Ban((), tuple((name, time + 1) for name in names)).pack())
        world.run(5 * MS)
    world.run(SECOND)
    assert {name.rstrip("0123456789") for name, _ in first.departed} == {"made-up"}
    newcomer = world.add()
    world.start(newcomer)
    world.run(5 * SECOND)
    assert sees(newcomer, first.name)
    assert newcomer.departed == [], "of names that no node ever had nobody is told"
    assert sees(first, second.name) and work_goes_on(world, b"good")


def come_together(world: World, hosts: list[Host]) -> bool:
    """Whether these nodes meet; an agent whose node was refused begins anew by itself (agent/service.py)."""
    for _ in range(6):
        for host in hosts:
            if node(host).refused is not None:
                world.kill(host)
                world.start(host)
        if world.run(10 * SECOND, lambda: all(len(list(node(h).ctx.online())) == len(hosts) - 1 for h in hosts)):
            return True
    return False


@pytest.mark.slow
def test_after_a_member_has_banned_everybody_lifting_all_bans_on_each_node_brings_them_together() -> None:
    """The sequence in docs/security.md: the hostile node is gone, then `unban --all` on each node, then `ban` it."""
    world, mallory = attacked(4)
    bad = world.hosts[-1]
    others = world.hosts[:-1]
    time = node(bad).cluster.lamport
    mallory.tell(Kind.BAN, Ban(tuple((h.name, True, time + 1, others[0].name) for h in others)).pack())
    world.run(2 * SECOND)
    assert all("banned" in (node(host).refused or "") for host in others)
    world.kill(bad)
    for host in others:
        world.kill(host)
        world.start(host)
    world.run(15 * SECOND)
    assert not any(list(node(host).ctx.online()) for host in others), "restarts alone change nothing"
    for host in others:
        assert ban(world, host, "", False) == ""
    assert come_together(world, others)
    assert ban(world, others[0], bad.name) == "" and "no node is banned" not in ban(world, others[1], "x", True)
    world.start(bad)
    world.run(15 * SECOND)
    assert not any(sees(host, bad.name) for host in others)
    world.kill(bad)
    world.write(others[0], b"together", b"again")
    assert world.run(30 * SECOND, lambda: all(content(host, b"together") == b"again" for host in others))


@pytest.mark.slow
def test_a_banned_node_is_out_everywhere_and_stays_out_when_it_or_everybody_starts_anew() -> None:
    world, _ = attacked()
    first, second, bad = world.hosts
    assert ban(world, first, bad.name) == ""
    assert not sees(first, bad.name) and not sees(second, bad.name)
    assert "banned" in (node(bad).refused or "")
    world.write(bad, b"evil", b"x")
    for host in (bad, first, second):
        world.kill(host)
        world.start(host)
        world.run(8 * SECOND)
        assert not sees(first, bad.name) and not sees(second, bad.name)
    assert content(first, b"evil") is None and work_goes_on(world, b"good")
    assert [(b.name, b.by) for b in node(second).status(world.now).bans] == [(bad.name, first.name)]


@pytest.mark.slow
def test_who_was_away_hears_of_the_ban_and_of_its_end_when_it_returns() -> None:
    world, _ = attacked(4)
    first, second, third, bad = world.hosts
    world.kill(third)
    ban(world, first, bad.name)
    world.start(third)
    assert world.run(20 * SECOND, lambda: sees(third, first.name) and not sees(third, bad.name))
    world.kill(third)
    world.kill(first)
    assert ban(world, second, bad.name, False) == ""
    world.kill(bad)
    world.start(third, first)
    assert world.run(20 * SECOND, world.joined) and not world.run(SECOND)
    world.start(bad)
    assert world.run(30 * SECOND, lambda: world.joined() and world.in_sync())


def obey(world: World, master: Host, *names: str) -> None:
    """Have settings of the quorum ban these nodes."""
    node(master).submit(ObeyBansRequest(78, frozenset(names)), world.now)
    world.run(SECOND)


def orders(host: Host, world: World) -> list[tuple[str, str]]:
    """Who is banned, and who has ordered it."""
    return [(one.name, one.by) for one in node(host).status(world.now).bans]


@pytest.mark.slow
def test_a_node_is_banned_for_as_long_as_a_setting_says_so_whichever_host_is_master() -> None:
    world, _ = attacked()
    first, second, bad = world.hosts
    # Given a user's ban, then a setting takes it over
    assert ban(world, first, bad.name) == ""
    for master in (first, second, first):
        obey(world, master, bad.name)
        assert orders(first, world) == orders(second, world) == [(bad.name, "l2sync/ban")]
    assert not sees(first, bad.name) and not sees(second, bad.name)
    # A user can't lift it alone, but is told how
    assert "to lift the ban: l2sync setting unset l2sync/ban/web2;" in ban(world, second, bad.name, False)
    # Where all bans were lifted, the setting bans the node again
    assert ban(world, second, "", False) == "" and orders(first, world) == []
    obey(world, second, bad.name)
    assert orders(first, world) == [(bad.name, "l2sync/ban")]
    # When the setting is gone, the node may return
    obey(world, first)
    assert orders(first, world) == orders(second, world) == []
    assert come_together(world, world.hosts)


def test_a_setting_with_a_name_that_no_node_can_have_bans_nobody() -> None:
    """A member at a URL can write such settings, past the checks of the command."""
    world, _ = attacked(2)
    first = world.hosts[0]
    obey(world, first, "", "x" * 1000, "\udcff", "ü" * 128, "é" * 127)
    assert [name for name, _ in orders(first, world)] == ["é" * 127]


@pytest.mark.slow
def test_settings_neither_ban_the_master_nor_lift_the_bans_of_users() -> None:
    world, _ = attacked()
    first, second, bad = world.hosts
    assert ban(world, second, bad.name) == ""
    obey(world, first, first.name)
    assert orders(first, world) == [(bad.name, second.name)] and sees(second, first.name)


@pytest.mark.slow
def test_only_others_that_were_seen_can_be_banned() -> None:
    world, _ = attacked()
    first = world.hosts[0]
    assert "is this node" in ban(world, first, first.name)
    assert "known names: web1, web2" in ban(world, first, "typo")
    assert "did you mean web1 or web2?" in ban(world, first, "web12") or "web2 or web1" in ban(world, first, "web12")
    assert "no node is banned here" in ban(world, first, "", False)
    assert "not banned" in ban(world, first, "web1", False)


@pytest.mark.slow
def test_what_a_hostile_member_does_is_named_in_log_and_status() -> None:
    world, mallory = attacked()
    for _ in range(20):
        mallory.say(8, b"no ping")
    world.run(SECOND)
    assert named(world)
    told = [note for note in world.hosts[0].notes if note.event == "peer_misbehaves"]
    assert len(told) < 10, "a log that anybody can fill is no log"
