"""A seeded minute of the search, the stored cases of faults that it has found, and checks of the search itself."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from .__main__ import main
from .exemptions import Exemption
from .generator import (
    OPERATIONS,
    make,
    make_ignoring,
    make_partial,
    make_udp,
    make_undo,
    make_units,
    mutate,
    with_old_agents,
)
from .loader import ROOT
from .plants import PLANTS
from .releases import Release
from .runner import Runner, Unavailable
from .scenario import Scenario

CASES = sorted(Path(__file__).with_name("cases").glob("*.json"))
SEEDS_PER_TEST = 10


def started(measure: bool = False) -> Runner:
    try:
        return Runner(measure=measure)
    except Unavailable as lack:
        pytest.skip(f"left out: {lack}")


@pytest.fixture(scope="module")
def runner() -> Iterator[Runner]:
    with started() as runner:
        yield runner


def assert_passes(runner: Runner, scenario: Scenario) -> None:
    outcome = runner.run(scenario)
    assert not outcome.fault, "\n".join([*outcome.history[-100:], f"seed {scenario.seed}: {outcome.judge}"])


@pytest.mark.seeds(quick=8, deep=200, step=SEEDS_PER_TEST)
def test_scenarios_keep_all_promises(runner: Runner, seed: int) -> None:
    """To shrink one that fails: tools/search --from SEED --seeds 1"""
    for number in range(seed, seed + SEEDS_PER_TEST):
        assert_passes(runner, make(number))


@pytest.mark.seeds(quick=1, deep=20, step=SEEDS_PER_TEST)
def test_scenarios_over_udp_keep_all_promises(runner: Runner, seed: int) -> None:
    """To shrink one that fails: tools/search --udp --from SEED --seeds 1"""
    for number in range(seed, seed + SEEDS_PER_TEST):
        assert_passes(runner, make_udp(number))


@pytest.mark.seeds(quick=2, deep=40, step=SEEDS_PER_TEST)
def test_scenarios_with_partial_hosts_lose_nothing(runner: Runner, seed: int) -> None:
    """To shrink one that fails: tools/search --partial --from SEED --seeds 1"""
    for number in range(seed, seed + SEEDS_PER_TEST):
        assert_passes(runner, make_partial(number))


@pytest.mark.seeds(quick=1, deep=40, step=SEEDS_PER_TEST)
def test_scenarios_with_ignore_rules_converge_and_keep_what_is_ignored(runner: Runner, seed: int) -> None:
    """To shrink one that fails: tools/search --ignore --from SEED --seeds 1"""
    for number in range(seed, seed + SEEDS_PER_TEST):
        assert_passes(runner, make_ignoring(number))


@pytest.mark.seeds(quick=2, deep=40, step=SEEDS_PER_TEST)
def test_scenarios_with_point_in_time_restores_keep_all_promises(runner: Runner, seed: int) -> None:
    """To shrink one that fails: tools/search --undo --from SEED --seeds 1"""
    for number in range(seed, seed + SEEDS_PER_TEST):
        assert_passes(runner, make_undo(number))


@pytest.mark.seeds(quick=2, deep=40, step=SEEDS_PER_TEST)
def test_scenarios_with_commands_over_a_directory_keep_all_promises(runner: Runner, seed: int) -> None:
    """To shrink one that fails: tools/search --units --from SEED --seeds 1"""
    for number in range(seed, seed + SEEDS_PER_TEST):
        assert_passes(runner, make_units(number))


@pytest.mark.seeds(quick=1, deep=40, step=SEEDS_PER_TEST)
def test_scenarios_beside_0_3_0_keep_all_promises(runner: Runner, seed: int) -> None:
    """To shrink one that fails: tools/search --old 0.3.0 --from SEED --seeds 1"""
    for number in range(seed, seed + SEEDS_PER_TEST):
        assert_passes(runner, with_old_agents(make(number), Release.V0_3_0))


@pytest.mark.system
@pytest.mark.slow
def test_the_summary_counts_old_releases_and_exemptions(runner, capsys):
    assert main(["--old", "0.3.0", "--seeds", "2", "--unguided"]) == 0
    summary = capsys.readouterr().out
    assert "0 with an agent of 0.2.0, 2 with an agent of 0.3.0" in summary
    assert f"{len(Exemption)} exemptions: " in summary and f"never applied: {Exemption.OF_0_2_0}" in summary


@pytest.mark.slow
@pytest.mark.sampled(system=40)
@pytest.mark.parametrize("case", CASES, ids=lambda case: case.stem)
def test_a_fault_that_was_fixed_stays_fixed(runner: Runner, case: Path) -> None:
    assert_passes(runner, Scenario.load(case))


def agents_work(runner, case, host):
    """What the agent of a host has put in place in a stored scenario, in order."""
    history = runner.run(Scenario.load(CASES[0].with_name(f"{case}.json")), history=True).history
    return [line.partition("the agent: ")[2] for line in history if line.split()[1:4] == [host, "the", "agent:"]]


@pytest.mark.slow
def test_a_held_link_follows_its_directory_s_closing(runner):
    done = agents_work(runner, "a-held-link-meets-a-write", "h0")
    assert ["link secret" in one for one in done].index(True) > done.index("d = dir 750 0:0")


@pytest.mark.slow
def test_a_failing_file_holds_up_no_old_name_of_another(runner):
    done = agents_work(runner, "another-file-fails-while-an-old-name-is-found", "h1")
    assert done.index("d/f = nothing") < [one.startswith("u = ") for one in done].index(True)


@pytest.mark.slow
def test_a_directory_goes_aside_after_its_files_have_their_new_names(runner):
    done = agents_work(runner, "link-replaces-a-renamed-directory-during-a-join", "h1")
    assert [one.startswith("e/f = file") for one in done].index(True) < done.index("d/f = nothing")


@pytest.mark.slow
@pytest.mark.parametrize(
    "case", ["open-log-on-a-host-without-state", "open-log-on-a-joining-host", "open-log-and-a-restart"]
)
def test_a_log_that_is_written_after_the_first_scan_keeps_its_name(runner, case):
    """No judge demands it: the log's content would be kept as a conflict copy."""
    done = agents_work(runner, case, "h0")
    assert not any(one.startswith("d/log.conflict-h1") for one in done)
    assert any(one.startswith("d/log = file") for one in done)


@pytest.mark.slow
def test_renames_onto_one_file_count_as_a_mass_deletion(runner):
    done = agents_work(runner, "many-files-are-renamed-onto-one", "h1")
    assert 0 < sum(one.endswith(" = nothing") for one in done) <= 20


def transfer_times(runner, scenario):
    """The seconds after which the file "large" is on each further host, in order."""
    history = runner.run(scenario, history=True).history
    written, *arrivals = (float(line.split()[0]) for line in history if "large = file" in line)
    return [time - written for time in arrivals]


@pytest.mark.slow
def test_a_bulk_chain_is_faster_than_two_copies_and_a_killed_host_delays_it_by_under_5_s(runner):
    killed = Scenario.load(CASES[0].with_name("udp-a-host-of-a-chain-is-killed.json"))
    write = killed.operations[0]
    undisturbed = transfer_times(runner, replace(killed, operations=(write,)))[-1]
    assert undisturbed < 2 * write.n * 8 / (killed.rate_mbit * 1e6)
    assert transfer_times(runner, killed)[1] < undisturbed + 5


@pytest.mark.slow
def test_hosts_meet_at_remembered_addresses_while_their_configured_peer_is_down(runner):
    scenario = Scenario.load(CASES[0].with_name("udp-hosts-restart-without-their-peer.json"))
    assert transfer_times(runner, scenario)[0] < 1


def assert_repeats(runner: Runner, seed: int) -> None:
    with started(measure=True) as other:
        for scenario in (maker(number) for number in range(seed, seed + 3) for maker in (make, make_udp)):
            first, second = (one.run(scenario, history=True) for one in (runner, other))
            assert (first.history, first.trace) == (second.history, second.trace)
            assert any(second.branches)


@pytest.mark.deep
@pytest.mark.slow
def test_another_process_repeats_each_frame_and_each_change_at_the_same_time(runner: Runner) -> None:
    assert_repeats(runner, 0)


@pytest.mark.seeds(quick=0, deep=10, step=3)
def test_another_process_repeats_new_scenarios(runner: Runner, seed: int) -> None:
    assert_repeats(runner, seed)


@pytest.mark.system
@pytest.mark.slow
def test_mutations_of_a_stored_scenario_are_run(runner, capsys):
    assert main(["--mutate", str(CASES[0]), "--seeds", "2", "--unguided"]) == 0
    assert capsys.readouterr().out.startswith("2 scenarios")


@pytest.mark.parametrize("given", ["--seeds=-1", "--jobs=0", "--minutes=0", "--minutes=nan"])
def test_a_search_of_nothing_is_refused(given, capsys):
    with pytest.raises(SystemExit, match="2"):
        main([given])
    assert "Give a number above 0" in capsys.readouterr().err


@pytest.mark.parametrize("option", ["--mutate", "--replay", "--shrink"])
def test_a_file_that_is_no_scenario_is_refused(option, capsys):
    with pytest.raises(SystemExit, match="2"):
        main([option, __file__])
    assert "is no scenario" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("rest", "reason"),
    [
        ('"operation": []', "unknown field `operation`"),
        ('"operations": [{"do": "wrte"}]', "no operation 'wrte'"),
        ('"operations": [{"do": "write", "host": 2}]', "on host 2, of 2"),
        ('"udp": "unicast", "released": [1]', "udp goes with neither"),
    ],
)
def test_a_misspelt_scenario_is_refused(rest, reason, tmp_path, capsys):
    (file := tmp_path / "case.json").write_text(f'{{"seed": 1, {rest}}}')
    with pytest.raises(SystemExit, match="2"):
        main(["--replay", str(file)])
    assert reason in capsys.readouterr().err


@pytest.mark.parametrize("option", ["--coverage", "--out"])
def test_a_place_for_results_that_cannot_be_written_is_refused_before_the_search(option, capsys):
    with pytest.raises(SystemExit, match="2"):
        main([option, f"{__file__}/below"])
    assert "can't be written: Not a directory" in capsys.readouterr().err


def test_sigterm_to_the_process_group_ends_the_search_with_its_summary(runner):
    script = "import os, threading; from tests.search.__main__ import main"
    script += "; threading.Timer(4, os.killpg, (0, 15)).start(); main(['--minutes', '1', '--unguided'])"
    ended = subprocess.run([sys.executable, "-c", script], cwd=ROOT, process_group=0, capture_output=True, check=False)
    assert ended.returncode == 0 and b"0 failed" in ended.stdout, ended.stderr


def test_all_stored_and_generated_operations_are_known():
    scenarios = [*map(Scenario.load, CASES), *map(make, range(500)), *map(make_partial, range(20))]
    scenarios += (*map(make_ignoring, range(20)), *map(make_undo, range(10)))
    assert {op.do for one in scenarios for op in (*one.initial, *one.operations)} == OPERATIONS


def test_each_exemption_is_used_and_listed(capsys):
    sources = (file.read_text() for file in Path(__file__).parent.glob("*.py") if not file.name.startswith("test_"))
    assert set(re.findall(r"\bExemption\.(\w+)", "".join(sources))) == {exemption.name for exemption in Exemption}
    assert main(["--exemptions"]) == 0
    assert capsys.readouterr().out.endswith(f"{len(Exemption)} exemptions\n")


def test_exemptions_are_few():
    assert len(Exemption) <= 25


def test_a_scenario_without_operations_can_be_mutated():
    assert mutate(Scenario(1), 2).operations


@pytest.mark.parametrize("name", PLANTS)
def test_a_plant_fits_the_source(name: str) -> None:
    for edit in PLANTS[name].edits:
        compile(edit.apply((ROOT / edit.file).read_text()), edit.file, "exec")


@pytest.mark.slow
def test_the_search_finds_invented_rights_within_a_minute(runner: Runner, tmp_path: Path, capsys) -> None:
    assert main(["--plant", "private-edits", "--minutes", "1", "--unguided", "--no-shrink", "--out", str(tmp_path)])
    assert "with rights that no user gave" in capsys.readouterr().out


@pytest.mark.deep
@pytest.mark.parametrize("name", PLANTS)
def test_the_search_finds_a_plant_unaided(runner: Runner, name: str, tmp_path: Path) -> None:
    main(["--plant", name, "--seeds", "1000", "--no-shrink", "--out", str(tmp_path)])
    case = max(tmp_path.iterdir(), key=lambda file: file.stat().st_mtime_ns)
    with Runner(name) as planted:
        assert planted.run(Scenario.load(case)).judge in PLANTS[name].judges
    assert_passes(runner, Scenario.load(case))
