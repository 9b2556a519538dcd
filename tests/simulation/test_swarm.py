"""The swarm keeps all promises: in every case that ever broke one, and on seeds."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

import pytest

from l2sync.cluster.paths.relay_routes import hearers, spread
from l2sync.node.order.catch_up_responder import CatchUpResponder

from .swarm.maker import make
from .swarm.plan import SECOND, Scenario
from .swarm.plants import PLANTS, planted
from .swarm.provocations import PROVOCATIONS
from .swarm.run import run
from .swarm.wide import make_wide, sizes_of, widen

CASES = sorted((Path(__file__).parent / "swarm" / "cases").glob("*.json"))
LONGEST = (
    "probes-put-off-a-request-for-ever",
    "answer-to-a-register-for-an-id-given-up",
    "a-renamed-directory-closes-before-its-content",
    "a-held-deletion-ends-an-equal-file-that-a-newcomer-found",
    "claims-that-were-never-told-again",
)
"""These take minutes together, so they belong to the deep tier."""


def told(scenario: Scenario) -> str | None:
    """What is broken, with the history that led there; None: nothing."""
    outcome = run(scenario)
    return None if outcome.fault is None else "\n".join([*outcome.history, outcome.fault])


@pytest.mark.sampled(system=0)
@pytest.mark.slow
@pytest.mark.parametrize(
    "case", [pytest.param(one, id=one.stem, marks=[pytest.mark.deep] * (one.stem in LONGEST)) for one in CASES]
)
def test_what_once_broke_a_promise_breaks_none_any_more(case: Path) -> None:
    assert told(Scenario.load(case)) is None


@pytest.mark.parametrize("seed", [49, 930, 949])
def test_no_host_is_cut_off_farther_than_frames_are_handed_on(seed: int) -> None:
    scenario = make(seed)
    everybody = (1 << scenario.hosts) - 1
    deaf = {host: sum(1 << said for said, heard in scenario.cuts if heard == host) for host in range(scenario.hosts)}
    heard_by = hearers(everybody, deaf)
    for host in range(scenario.hosts):
        reached = sum(spread(host, everybody, heard_by)[0].values())
        assert reached | 1 << host == everybody


@pytest.mark.deep
@pytest.mark.slow
def test_a_joining_host_that_may_be_the_opener_is_not_left_waiting_for_itself() -> None:
    assert told(make(249771475)) is None


@pytest.mark.deep
@pytest.mark.slow
def test_a_catch_up_ends_while_an_opening_withholds_the_directory_of_orphans() -> None:
    """The opening waits for a link, and that for the catch-up."""
    assert told(make(531869912)) is None


@pytest.mark.deep
@pytest.mark.slow
def test_members_compare_with_each_other_while_a_joining_host_has_the_lowest_rank() -> None:
    assert told(make(531870038)) is None


@pytest.mark.deep
@pytest.mark.slow
def test_a_host_that_lost_its_state_sends_the_directory_for_which_its_opening_waits():
    assert told(make(1048000155)) is None


@pytest.mark.deep
@pytest.mark.slow
def test_a_revoked_file_is_kept_although_its_finder_has_lost_its_state():
    assert told(make(1048200026)) is None


@pytest.mark.deep
@pytest.mark.slow
def test_a_write_that_loses_to_a_deletion_brings_no_held_directory_back():
    assert told(make(1048400138)) is None


@pytest.mark.deep
@pytest.mark.slow
def test_a_held_deletion_that_has_lost_takes_no_version_back():
    assert told(make(797771872)) is None


@pytest.mark.deep
@pytest.mark.slow
def test_a_directory_may_come_with_an_older_change_in_it():
    assert told(make(797771974)) is None


@pytest.mark.deep
@pytest.mark.slow
def test_a_directory_that_is_made_anew_beside_a_file_may_have_the_former_rights():
    assert told(make(270105100)) is None


@pytest.mark.deep
@pytest.mark.slow
def test_a_grant_may_be_lost_beside_a_link_that_replaces_the_file():
    assert told(make(271828302)) is None


@pytest.mark.deep
@pytest.mark.slow
def test_a_new_file_may_lose_a_revoked_right_to_a_merge_that_its_host_has_missed():
    assert told(make(271828279)) is None


@pytest.mark.deep
@pytest.mark.slow
def test_a_second_chmod_may_beat_a_deletion_that_never_knew_the_first_file():
    assert told(make(271828263)) is None


@pytest.mark.deep
@pytest.mark.slow
def test_a_chmod_may_stand_if_the_deletion_has_lost_to_an_edit_that_it_includes():
    assert told(make(271828364)) is None


@pytest.mark.deep
@pytest.mark.slow
def test_a_restore_that_takes_the_version_of_a_lagging_peer_is_no_reissue():
    assert told(make(271828316)) is None


@pytest.mark.seeds(quick=1, deep=200)
def test_a_seed_breaks_no_promise(seed: int) -> None:
    assert told(make(seed)) is None, f"tools/swarm --from {seed} --seeds 1 tells it in short"


@pytest.mark.deep
@pytest.mark.slow
def test_a_deletion_that_is_reissued_after_it_has_lost_still_replaces_its_file() -> None:
    assert told(make(716954522)) is None


@pytest.mark.deep
@pytest.mark.slow
def test_a_directory_that_is_made_anew_while_its_held_deletion_gives_way_is_no_reissue() -> None:
    assert told(make(614879183)) is None


@pytest.mark.deep
@pytest.mark.slow
def test_a_file_that_is_saved_in_place_of_a_directory_whose_held_deletion_gives_way_is_no_reissue() -> None:
    scenario = make(614879183)
    # Without the save that makes the directory anew, an ambush puts a file there during the commit.
    operations = tuple(op for op in scenario.operations if (op.at, op.path) != (14161, "a/three.txt"))
    assert len(operations) == len(scenario.operations) - 1
    assert told(scenario.replace(operations=operations)) is None


@pytest.mark.deep
@pytest.mark.slow
def test_a_directory_that_is_found_again_after_a_rollback_still_yields_to_a_later_deletion() -> None:
    assert told(make_wide(244287743)) is None


@pytest.mark.deep
@pytest.mark.slow
def test_a_held_deletion_does_not_give_way_to_a_write_that_its_file_had_replaced():
    assert told(make(281518359)) is None


@pytest.mark.deep
@pytest.mark.slow
def test_the_conflict_copy_of_a_found_file_may_go_aside_with_its_directory():
    assert told(make(614879211)) is None


@pytest.mark.deep
@pytest.mark.slow
def test_a_pointer_that_replaces_a_queued_relay_is_not_sent_without_its_predecessors():
    assert told(make(666412915)) is None


@pytest.mark.deep
@pytest.mark.slow
def test_a_file_that_a_joining_host_has_sent_and_then_moved_aside_may_return():
    assert told(make(780589345)) is None


@pytest.mark.deep
@pytest.mark.slow
def test_a_host_that_cannot_catch_up_yet_does_not_ask_without_a_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    compare, begun = CatchUpResponder.compare, Counter()

    def bounded(responder, peer, shared, request, now):
        key = id(responder), peer, now // SECOND
        begun[key] += request.first
        assert begun[key] <= 40, "too many comparisons in one second"  # else the run would hang instead of failing
        compare(responder, peer, shared, request, now)

    monkeypatch.setattr(CatchUpResponder, "compare", bounded)
    assert told(make(513832622)) is None
    assert begun


@pytest.mark.deep
@pytest.mark.slow
def test_a_receive_only_host_adopts_no_provisional_write_that_equals_its_file() -> None:
    assert told(make(513832665)) is None


@pytest.mark.slow
@pytest.mark.deep
@pytest.mark.parametrize(("seed", "segments"), [(0, 2), (2, 2), (8, 2), (508, 3), (523, 3)])
def test_hosts_on_several_segments_break_no_promise(seed: int, segments: int) -> None:
    assert told(widen(make(seed, 2 * segments), segments)) is None


@pytest.mark.seeds(quick=0, deep=12)
def test_segments_that_the_seed_chooses_break_no_promise(seed: int) -> None:
    assert told(make_wide(seed)) is None, f"tools/swarm --segments any --from {seed} --seeds 1 tells it in short"


def test_a_thousand_seeds_have_2_to_10_segments_of_1_to_30_hosts() -> None:
    chosen = [sizes_of(seed) for seed in range(1000)]
    assert {len(sizes) for sizes in chosen} == set(range(2, 11))
    assert (min(map(min, chosen)), max(map(max, chosen))) == (1, 30)


@pytest.mark.sampled(system=0)
@pytest.mark.slow
@pytest.mark.parametrize("bug", sorted(PLANTS))
def test_a_planted_bug_is_found_by_the_judge_that_is_meant_for_it(bug: str) -> None:
    promise, scenario = PROVOCATIONS[bug]
    with planted(bug):
        found = next((outcome for seed in range(20) if (outcome := run(scenario(seed))).fault is not None), None)
    assert found is not None, "no judge has found it"
    assert found.promise == promise, found.fault
    assert told(found.scenario) is None, "the scenario fails without the bug too"
