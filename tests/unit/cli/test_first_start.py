"""How long `l2sync init --start` waits, and what it makes of the status."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from l2sync.agent.config.file import parse_config
from l2sync.agent.config.template import configuration_text
from l2sync.agent.preview import Preview
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.setup import first_start
from l2sync.cli.setup.first_start import confirm_merge, judge, wait_for_result
from l2sync.cli.setup.join import preview_lines
from l2sync.schema.status import AttendanceInfo, FailureInfo, PeerInfo, ProgressInfo, Status, TreeInfo

CONFIG = parse_config(configuration_text("web", "/k", "eth0", None, [("www", "/srv/www")]), "/c")
TREE = TreeInfo("www", hosts=2)
ALONE = Status(trees=(TREE,), in_sync=True)
MET = replace(ALONE, attendance=AttendanceInfo(1, 1), peers=(PeerInfo(),))
SYNCED = replace(MET, peers=(PeerInfo(trees_in_sync=("www",)),))
BEHIND = replace(MET, in_sync=False)
TRANSFERRING = replace(BEHIND, trees=(replace(TREE, progress=ProgressInfo(1, 9)),))
FAILURE = FailureInfo("index.html", "the owner root: not taken from other hosts unless privileged = true is configured")
REFUSING = replace(BEHIND, trees=(replace(TREE, failing=(FAILURE,), failing_count=1),))
OTHER_KEY = replace(ALONE, attendance=AttendanceInfo(alone_cause="another host uses a different cluster key"))


@pytest.mark.parametrize(
    ("statuses", "peers_s", "settle_s"),
    [
        ([replace(ALONE, in_sync=False), ALONE], 0, 600),
        ([ALONE, MET, BEHIND, TRANSFERRING, REFUSING, SYNCED], 600, 600),
        ([ALONE, BEHIND, TRANSFERRING], 600, 0),
        ([ALONE, BEHIND, REFUSING], 600, 0),
    ],
)
def test_the_wait_ends_at_the_first_result(
    monkeypatch: pytest.MonkeyPatch, statuses: list[Status], peers_s: float, settle_s: float
) -> None:
    monkeypatch.setattr(first_start, "POLL_S", 0)
    assert wait_for_result(iter(statuses).__next__, peers_s, 600, settle_s) is statuses[-1]


def test_the_wait_ends_at_the_timeout() -> None:
    assert wait_for_result(lambda: BEHIND, 0, 0) is BEHIND


def test_good_results() -> None:
    assert judge(CONFIG, ALONE, invited=False) == judge(CONFIG, SYNCED, invited=True) == ""
    assert "status --watch" in judge(CONFIG, TRANSFERRING, invited=True)
    assert "status --watch" in judge(CONFIG, replace(ALONE, in_sync=False), invited=False)


@pytest.mark.parametrize(
    ("status", "code", "text"),
    [
        (ALONE, Code.TIMEOUT, "is eth0 on its Ethernet segment"),
        (ALONE, Code.TIMEOUT, "l2sync init --udp --start"),
        (OTHER_KEY, Code.TIMEOUT, "a different cluster key"),
        (BEHIND, Code.TIMEOUT, "not in sync yet"),
        (REFUSING, Code.NO, "--privileged"),
        (replace(MET, trees=(replace(TREE, unshared=True),)), Code.NO, "can't sync all of www"),
    ],
)
def test_bad_results(status: Status, code: Code, text: str) -> None:
    with pytest.raises(Failure, match=text) as caught:
        judge(CONFIG, status, invited=True)
    assert caught.value.code == code


def test_a_failed_join_over_udp_names_the_port_and_the_addresses() -> None:
    config = replace(CONFIG, cluster=replace(CONFIG.cluster, transport="udp", peers=("192.0.2.1:7000",)))
    with pytest.raises(Failure, match=r"(?s)is UDP port 7000 open.*Tried: 192\.0\.2\.1:7000.*--peer"):
        judge(config, ALONE, invited=True)


def preview_of(only_here: int, state_lost: bool = False) -> Preview:
    paths = tuple(b"file%d" % number for number in range(only_here))
    return Preview(CONFIG.trees[0], "web2", ("web2",), paths, (), (), (), 0, (), {}, 0, False, state_lost)


@pytest.mark.parametrize("list_all", [False, True])
def test_the_preview_lists_all_paths_on_request(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], list_all: bool
) -> None:
    (tmp_path / "file").touch()
    config = replace(CONFIG, trees=(replace(CONFIG.trees[0], path=str(tmp_path)),))
    monkeypatch.setattr(first_start, "is_service_active", lambda: False)
    monkeypatch.setattr(first_start, "preview", lambda *_: preview_of(30))
    confirm_merge(config, invited=True, new_key=True, ask=False, timeout_s=1, list_all=list_all)
    out = capsys.readouterr().out
    assert ("file29" in out, "see --all" in out) == (list_all, not list_all)


@pytest.mark.parametrize("only_here", [0, 1])
def test_a_lost_index_needs_a_decision_only_if_files_are_only_here(only_here: int) -> None:
    assert ("l2sync approve www" in "".join(preview_lines(preview_of(only_here, state_lost=True)))) == bool(only_here)
