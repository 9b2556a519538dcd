"""`l2sync segments`, against an agent that answers from a script."""

from __future__ import annotations

import json
from collections.abc import Callable

import pytest
from msgspec.structs import replace

from l2sync.bridge.links.client_keys import client_keys
from l2sync.schema.overlay import (
    BridgeInfo,
    OverlaySecret,
    SegmentHost,
    SegmentInfo,
    SegmentLink,
    SegmentsInfo,
    SegmentsQuery,
)
from l2sync.schema.requests import success
from l2sync.schema.shown_segments import shown_segments

from .conftest import FakeAgent
from .screens import JOINED, segments_screen

Run = Callable[..., tuple[int, str, str]]
NEAR, FAR, FARTHEST = JOINED.segments


def test_joined_segments_are_shown_with_their_bridges_and_links(agent: FakeAgent, l2sync: Run) -> None:
    agent.answer = lambda query: success(JOINED)
    status, out, _ = l2sync("segments")
    assert status == 0 and agent.asked == [SegmentsQuery()]
    assert out.startswith("JOINED: 3 segments, 9 hosts\n")
    (row,) = [" ".join(line.split()) for line in out.splitlines() if line.startswith("rack2")]
    assert row == "rack2 web4 web5, web6 40.2 ms 6.2 MB/s 1.2 GiB 13.4 MiB"


def test_programs_get_all_of_it_and_an_exit_status_that_tells_whether_all_are_joined(
    agent: FakeAgent, l2sync: Run
) -> None:
    agent.answer = lambda query: success(replace(JOINED, segments=(NEAR, replace(FAR, heard=False))))
    status, out, _ = l2sync("segments", "--json")
    told = json.loads(out)
    assert (status, told["joined"], told["role"]) == (3, False, "bridge")
    assert told["segments"][1]["link"]["round_trip_s"] == 0.0402


def test_without_other_segments_the_command_says_why_it_has_nothing_to_show(agent: FakeAgent, l2sync: Run) -> None:
    agent.refuse("failed", "the cluster has one segment only")
    assert l2sync("segments") == (1, "", "l2sync: the cluster has one segment only\n")


@pytest.mark.parametrize(
    ("info", "problem"),
    [
        (SegmentsInfo((NEAR,)), "no other segment is known; run l2sync service enable gate"),
        (SegmentsInfo((NEAR,), unlisted=("web4", "web5")), "web4 and 1 more: linked, but unknown to the quorum"),
        (SegmentsInfo((NEAR,), unheard=("web3",)), "web3: named on this segment, but not heard"),
        (SegmentsInfo((NEAR, SegmentInfo("rack2"))), "rack2: none of its hosts reaches the quorum"),
        (SegmentsInfo((NEAR, replace(FAR, bridge=""))), "rack2 has no bridge yet"),
        (
            SegmentsInfo((NEAR, replace(FAR, heard=False))),
            "rack2: its bridge web4 can't be heard; if it runs, let 10.0.2.4:5557 through firewalls",
        ),
        (SegmentsInfo((replace(NEAR, bridge=""),), problem="no quorum: l2sync quorum start"), "no quorum: l2sync"),
    ],
)
def test_what_keeps_segments_apart_is_named_with_its_remedy(info: SegmentsInfo, problem: str) -> None:
    told = shown_segments(info)
    assert not told.joined and len(told.problems) == 1 and told.problems[0].startswith(problem)


def test_many_hosts_with_long_names_fit_on_a_terminal() -> None:
    hosts = tuple(SegmentHost(f"frontend-{n}.example.org", "standby") for n in range(30))
    link = SegmentLink("x", 0.2, 1 << 42, 1 << 42, 0, 1.25e9)
    wide = replace(JOINED, segments=(NEAR, replace(FAR, hosts=hosts, link=link)))
    lines = segments_screen(wide, 80)
    assert max(map(len, lines)) <= 80 and "28 more" in " ".join(lines)


def test_names_can_not_command_the_terminal(agent: FakeAgent, l2sync: Run) -> None:
    agent.answer = lambda query: success(SegmentsInfo((replace(NEAR, name="a\x1b[2J", bridge="b\x1b[2J"),)))
    out = l2sync("segments")[1]
    assert "\x1b" not in out and r"a\x1b[2J" in out


def test_programs_get_the_keys_for_clients_that_are_in_force(agent: FakeAgent, l2sync: Run) -> None:
    secrets = OverlaySecret(b"a" * 32, b"b" * 32), OverlaySecret(b"c" * 32, b"d" * 32)
    agent.answer = lambda query: success(BridgeInfo("1", "web", "web1", "rack1", secrets=secrets))
    status, out, _ = l2sync("segments", "--client-keys")
    assert (status, json.loads(out)) == (0, client_keys(secrets[0]))
    agent.answer = lambda query: success(BridgeInfo("1", "web", "web1"))
    status, _, err = l2sync("segments", "--client-keys")
    assert status == 1 and "set segment" in err


def test_hosts_in_a_cloud_are_joined_in_one_segment() -> None:
    cloud = replace(NEAR, hosts=(SegmentHost("web1", "bridge"), SegmentHost("web2", "attached")))
    told = shown_segments(SegmentsInfo((cloud,)))
    assert told.joined and not told.problems
    assert not shown_segments(SegmentsInfo((cloud,), problem="10.0.2.5:5557 has not answered")).joined
