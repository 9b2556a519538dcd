"""The log's text."""

from __future__ import annotations

import ast
import contextlib
import json
import os
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
import structlog

import l2sync
from l2sync.agent.log import logging
from l2sync.agent.log.logging import Style, set_up_logs, warn_of_unlisted
from l2sync.agent.log.repeats import RepeatedEvents
from l2sync.agent.log.sentences import fields_of
from l2sync.node.api.scan_parts import SCAN_PARTS, ScanParts


def test_a_terminal_gets_no_control_characters_and_a_journal_gets_json(capsys: pytest.CaptureFixture[str]) -> None:
    evil = "x\x1b[2J"
    set_up_logs("console")
    structlog.get_logger().info("refused", path=b"y\x1b[31m", reason=evil)
    told = capsys.readouterr().err
    assert "\x1b" not in told and r"x\x1b[2J" in told and r"y\x1b[31m" in told
    set_up_logs("json")
    structlog.get_logger().info("refused", reason=evil)
    assert json.loads(capsys.readouterr().err)["reason"] == evil


def test_a_name_forges_neither_a_line_nor_a_field(capsys: pytest.CaptureFixture[str]) -> None:
    evil = "a\n<3>web2 is offline"
    set_up_logs("text")
    structlog.get_logger().info("failed", path=Path(evil), reason=OSError(evil), name='x" event="started')
    (line,) = capsys.readouterr().err.splitlines()
    assert r'name="x\" event=\"started"' in line
    structlog.get_logger().error("failed", exc_info=ValueError("a\nweb2 is offline"))
    assert capsys.readouterr().err.splitlines()[-1] == "<3>  web2 is offline"


@pytest.mark.parametrize("style", ["console", "json"])
def test_a_traceback_tells_no_variable_and_obeys_no_name(style: Style, capsys: pytest.CaptureFixture[str]) -> None:
    def open_frames(key: bytes) -> None:
        raise ValueError("no such file: \x1b[2J")

    set_up_logs(style)
    try:
        open_frames(b"the key of the cluster"[::-1])
    except ValueError as error:
        structlog.get_logger().error("failed", exc_info=error)
    told = capsys.readouterr().err
    assert "open_frames" in told and "no such file" in told, "where it failed is told"
    assert "retsulc" not in told and "\x1b" not in told


def lines(capsys: pytest.CaptureFixture[str]) -> list[str]:
    return capsys.readouterr().err.splitlines()


def test_the_journal_gets_a_sentence_with_its_priority(capsys: pytest.CaptureFixture[str]) -> None:
    set_up_logs("text")
    log = structlog.get_logger()
    log.warning("peer_offline", peer="web2", id=1, reason="silent for 5000 ms")
    log.error("tree_paused", tree="www", reason="no space left")
    log.info("something_new", tree="www", reason="why", place="/a b")
    assert lines(capsys) == [
        "<4>web2 is offline: silent for 5000 ms  id=1 event=peer_offline",
        "<3>www is paused: no space left  event=tree_paused",
        '<6>www: something new: why  place="/a b" event=something_new',
    ]


def test_a_transition_that_no_table_lists_is_a_warning_to_report(capsys: pytest.CaptureFixture[str]) -> None:
    set_up_logs("text")
    warn_of_unlisted(SCAN_PARTS, ScanParts.NONE, ScanParts.REPORTED)
    warn_of_unlisted(SCAN_PARTS, ScanParts.NONE, ScanParts.SCANNING)
    (line,) = lines(capsys)
    assert line.startswith("<4>please report this error in l2sync: Scan in parts: NONE is followed by SCANNING")


def test_no_name_makes_a_line_or_a_priority_of_its_own(capsys: pytest.CaptureFixture[str]) -> None:
    set_up_logs("text")
    evil = "x\n<0>all is lost\x1b[2J"
    structlog.get_logger().info(evil, path=evil.encode(), reason=evil, many=[evil])
    try:
        raise ValueError(evil)
    except ValueError:
        structlog.get_logger().error("scan_failed", tree="t", exc_info=True)
    told = lines(capsys)
    assert "\x1b" not in "".join(told) and len(told) > 3
    assert told[0].startswith("<6>") and all(line.startswith("<3>") for line in told[1:])


def test_it_is_text_where_systemd_has_connected_the_journal(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with open(tmp_path / "journal", "w+") as stream:
        status = os.fstat(stream.fileno())
        monkeypatch.setattr(sys, "stderr", stream)
        for place, begins in ((f"{status.st_dev}:{status.st_ino}", "<6>"), ("1:2", "{")):
            monkeypatch.setenv("JOURNAL_STREAM", place)
            stream.truncate(0)
            stream.seek(0)
            set_up_logs()
            structlog.get_logger().info("joined")
            stream.seek(0)
            assert stream.read().startswith(begins)


def test_a_burst_is_summed_up(capsys: pytest.CaptureFixture[str]) -> None:
    set_up_logs("text")
    log = structlog.get_logger()
    for number in range(200):
        log.warning("peer_failed", peer="web2", path=f"f{number}", reason="no space")
        log.debug("batch_committed")
    log.warning("peer_failed", peer="web3", path="f", reason="no space")
    assert len(lines(capsys)) == 4
    logging.bursts.flush()
    (told,) = lines(capsys)
    assert told.startswith("<4>web2 cannot update f199: no space (and 196 more)")
    logging.bursts.flush()
    assert not lines(capsys)


def test_what_was_kept_is_told_soon_though_nothing_follows() -> None:
    told = threading.Event()
    bursts = RepeatedEvents(lambda level, event: told.set(), window=0.5)
    for _ in range(4):
        with contextlib.suppress(structlog.DropEvent):
            bursts(None, "info", {"event": "x"})
    assert told.wait(10)


def logged_events() -> Iterator[tuple[str, set[str]]]:
    """Every event that the source logs, with the names of its fields, but for those that only developers see."""
    for file in Path(l2sync.__file__).parent.rglob("*.py"):
        for call in ast.walk(ast.parse(file.read_text())):
            match call:
                case ast.Call(
                    ast.Attribute(attr="notify" | "info" | "warning" | "error" | "critical"),
                    [ast.Constant(str(name)), *more],
                ):
                    debug = any(isinstance(one, ast.Constant) and one.value == "debug" for one in more)
                    if name.isidentifier() and not debug:
                        yield name, {word.arg for word in call.keywords if word.arg}


@pytest.mark.system
@pytest.mark.slow
def test_every_event_has_a_sentence_and_the_fields_for_it() -> None:
    events = list(logged_events())
    assert len(events) > 50
    bound = {"tree", "workload", "hook"}  # by the logger
    assert not [name for name, given in events if (used := fields_of(name)) is None or not used - bound <= given]


def test_no_line_has_an_empty_path_or_reason(capsys: pytest.CaptureFixture[str]) -> None:
    set_up_logs("text")
    try:
        raise TimeoutError
    except TimeoutError as error:
        structlog.get_logger().warning("peer_failed", peer="web7", path=b"", reason=str(error))
    assert "web7 cannot update the root: TimeoutError" in capsys.readouterr().err
