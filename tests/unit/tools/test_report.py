"""What is made of results: the table for people, the table of what must hold, the picture."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
sys.path.insert(0, str(ROOT / "tools"))

from benchmarks import options, plot, report, table  # noqa: E402
from benchmarks.measure import Conditions, Result  # noqa: E402
from benchmarks.peers import PEERS  # noqa: E402
from benchmarks.scenarios import SCENARIOS  # noqa: E402


def big(peer: str, seconds: float, label: str = "", receivers: int = 8) -> Result:
    conditions = Conditions(receivers=receivers)
    return Result(
        "receivers" if label else "big", peer, seconds=seconds, payload=10**8, label=label, conditions=conditions
    )


def test_the_report_shows_ratios_failures_and_differences() -> None:
    good = big("l2sync", 10.0)
    good.sender_bytes, good.segment_bytes = 103_000_000, 104_000_000
    unequal = big("rsync", 80.0)
    unequal.differences = [">f"]
    results = [good, unequal, Result("tree", "l2sync", failure="it broke")]
    results.append(Result("idle", "l2sync", seconds=20.0, figures={"cpu_percent_worst": 0.5}))
    lines = report.table(results).splitlines()
    assert lines[2].split() == ["l2sync", "10.00", "1.25", "0.12", "1.030", "1.040", *["0.00"] * 3, "0", "yes"]
    assert "DIFFERENT" in lines[3]
    assert "FAILED: it broke" in report.table(results)
    assert "cpu_percent_worst 0.50" in report.table(results)


def test_the_median_of_several_runs_is_shown_with_the_extremes() -> None:
    assert "11.00 (10.00..30.00)" in report.table([big("l2sync", seconds) for seconds in (10.0, 30.0, 11.0)])


LINE = table.Line("big", "time / rsync's", "round", "big", lambda result: result.seconds, most=0.5, against="rsync")


@pytest.mark.parametrize(("mine", "theirs", "ok"), [(5.0, 10.0, True), (5.1, 10.0, False)])
def test_a_line_holds_up_to_its_limit(mine: float, theirs: float, ok: bool) -> None:
    assert table.judge(LINE, [big("l2sync", mine), big("rsync", theirs)]).ok is ok


def test_a_line_does_not_hold_after_a_failure_unequal_trees_or_no_measurement() -> None:
    broken, unequal = big("l2sync", 1.0), big("rsync", 10.0)
    broken.failure, unequal.differences = "it broke\nbadly", [">f"]
    assert table.judge(LINE, [broken, big("rsync", 10.0)]).got == "l2sync failed: it broke"
    for results in ([broken, big("rsync", 10.0)], [big("l2sync", 1.0), unequal], [big("l2sync", 1.0)], []):
        assert not table.judge(LINE, results).ok


def test_a_line_over_several_labels_is_judged_by_the_worst() -> None:
    line = table.Line("fan-out", "time", "round", "receivers", lambda result: result.seconds, most=11.0)
    results = [big("l2sync", 10.0, "1 receivers"), big("l2sync", 12.0, "16 receivers")]
    assert (table.judge(line, results).got, table.judge(line, results).ok) == ("12.0", False)


def test_every_line_draws_on_a_round_that_measures_it() -> None:
    for line in table.LINES:
        one = table.ROUNDS[line.round]
        assert line.scenario in one.scenarios
        for peer in (line.peer, line.against or line.peer):
            assert one.admits(peer)
            assert line.scenario in PEERS.get(peer, PEERS["l2sync-python"]).scenarios
    assert {line.round for line in table.LINES} == set(table.ROUNDS)


def test_the_python_path_and_earlier_commits_stand_beside_a_line() -> None:
    results = [big("l2sync", 4.0), big("l2sync-python", 20.0), big("rsync", 10.0), big("0123abcd", 16.0)]
    row = table.fill_line(LINE, results, {result.peer for result in results})
    assert (row.got, row.ok) == ("0.400", True)
    assert row.beside["l2sync-python"] == "2.000"
    assert row.beside["0123abcd"].startswith("1.600")
    assert row.beside["0123abcd"].endswith("0.25)")
    assert "| ok | l2sync-python | 0123abcd |" in table.as_markdown([row], "two cores", {}, scale=1.0, runs=1)


def test_a_line_against_a_commit_is_judged_only_if_that_commit_was_chosen() -> None:
    line = table.Line("big", "time", "round", "big", lambda result: result.seconds, most=0.8, against="0123abcd")
    row = table.fill_line(line, [big("l2sync", 9.0)], {"l2sync"})
    assert (row.got, row.judged) == ("needs --against 0123abcd", False)
    assert not table.fill_line(line, [big("l2sync", 9.0)], {"l2sync", "0123abcd"}).ok
    assert not table.fill_line(line, [big("l2sync", 9.0), big("0123abcd", 10.0)], {"l2sync", "0123abcd"}).ok


def test_the_report_divides_by_an_earlier_commit() -> None:
    results = [big("l2sync", 4.0), big("0123abcd", 16.0)]
    results += [Result("settle0", peer, figures={"median_ms": ms}) for peer, ms in (("l2sync", 20), ("0123abcd", 40))]
    lines = report.table(results).splitlines()
    assert "x 0123abcd" in lines[1]
    assert lines[2].split()[3] == "0.25"
    assert "median_ms 20.00 (0.50 x 0123abcd)" in lines[-2]


def test_the_table_is_markdown_and_says_when_it_was_only_tried() -> None:
    rows = [table.Row("a | b", "time", "≤ 1", "0.5", True), table.Row("c", "bytes", "", "3", True, judged=False)]
    text = table.as_markdown(rows, "two cores", {"rsync": "3"}, scale=0.1, runs=3)
    assert "no results" in text
    assert text.splitlines()[-1] == "| c | bytes |  | 3 |  |"
    assert "no results" not in table.as_markdown(rows, "two cores", {}, scale=1.0, runs=1)


@pytest.mark.parametrize(
    ("arguments", "complaint"),
    [
        (["bigg"], "'bigg' is none of"),
        (["--peers", "rcp"], "'rcp' is none of"),
        (["slow", "--receivers", "1"], "--receivers 2"),
        (["big", "--plot", "x.png"], "receivers and loss"),
        (["big", "--table"], "name no scenarios"),
        (["--rounds", "one"], "rounds of --table"),
        (["--table", "--rounds", "none"], "'none' is none of"),
        (["--losses", "2"], "below 1"),
        (["--rate", "-1"], "0 or more"),
    ],
)
def test_wrong_usage_is_named(arguments: list[str], complaint: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        options.parse(arguments)
    assert complaint in capsys.readouterr().err


@pytest.mark.system
@pytest.mark.slow
def test_a_picture_is_drawn_of_the_sweeps(tmp_path: Path) -> None:
    pytest.importorskip("matplotlib")
    results = [
        big(peer, seconds, f"{n} receivers", n) for peer, seconds in (("l2sync", 9.0), ("rsync", 50.0)) for n in (1, 8)
    ]
    plot.draw(results, tmp_path / "sweep.png")
    assert (tmp_path / "sweep.png").read_bytes().startswith(b"\x89PNG")


def test_scenarios_say_what_they_are() -> None:
    assert all(scenario.about and (scenario.act or scenario.play) for scenario in SCENARIOS.values())
