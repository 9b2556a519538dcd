"""diff, against an agent that answers from a script."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable

import pytest
from msgspec.structs import replace

from l2sync.schema.diff import DiffReport, HostResult
from l2sync.schema.requests import DiffQuery, success
from l2sync.schema.status import Cause, Difference

from .conftest import FakeAgent

Run = Callable[..., tuple[int, str, str]]
SAME = DiffReport("web1", "same", (), (HostResult("www", "web2", "same"), HostResult("www", "web3", "same")))
FULL = (Cause("failing", "cannot be updated: No space left on device", "web2"),)
MOVING = (Cause("transfer", "in transfer"),)
DIFFERS = DiffReport(
    "web1",
    "differs",
    (
        Difference("www", "", b"", ("web2",), ("rights",), (), FULL),
        Difference("www", "a\n\x1b[2J\\xff", b"a\n\x1b[2J\xff", ("web2", "web3"), ("missing",), ("web1",), MOVING),
        Difference("www", "b", b"b", ("web2",), ("content", "rights"), (), FULL),
        Difference("www", "c", b"c", ("web2",), ("missing",), ("web2",), FULL),
        Difference("www", "d", b"d", ("web3",), ("unknown",), (), MOVING),
    ),
    (HostResult("www", "web2", "differs", more=True), HostResult("www", "web3", "differs")),
)


def test_no_difference_names_the_hosts(agent: FakeAgent, l2sync: Run) -> None:
    agent.answer = lambda query: success(SAME)
    assert l2sync("diff") == (0, "no difference from web2 and web3\n", "")
    l2sync("diff", "www:a", "--host", "web2", "--timeout", "1m")
    whole, part = agent.asked
    assert whole == DiffQuery() and (part.where.word, part.host, part.timeout_s) == (b"www:a", "web2", 60)


def test_differences_stand_below_their_causes_and_names_stay_text(agent: FakeAgent, l2sync: Run) -> None:
    agent.answer = lambda query: success(DIFFERS)
    status, out, err = l2sync("diff")
    assert out.splitlines() == [
        "web2: cannot be updated: No space left on device",
        "  other rights on web2              www:/",
        "  other content and rights on web2  www:b",
        "  missing on web2                   www:c",
        "in transfer",
        r"  missing here, exists on web2 and web3  www:a\n\x1b[2J\xff",
        "  may differ from web3                   www:d",
    ]
    assert (status, err) == (1, "l2sync: www: more paths may differ on web2: name a directory\n")
    status, out, _ = l2sync("diff", "--json")
    assert status == 1 and json.loads(out)["differences"][1]["path_base64"] == "YQobWzJK/w=="


def test_a_host_that_was_not_compared_is_trouble(agent: FakeAgent, l2sync: Run) -> None:
    hosts = (SAME.hosts[0], HostResult("www", "web3", "not compared", "it is offline"))
    agent.answer = lambda query: success(replace(SAME, result="incomplete", hosts=hosts))
    assert l2sync("diff") == (3, "", "l2sync: www: not compared with web3: it is offline\n")


@pytest.mark.parametrize(
    ("code", "status"),
    [("unknown_host", 64), ("not_found", 64), ("outside", 64), ("starting", 3), ("forbidden", 3), ("bad_request", 3)],
)
def test_no_failure_passes_for_a_difference(agent: FakeAgent, l2sync: Run, code: str, status: int) -> None:
    agent.refuse(code, "the reason")
    result, out, err = l2sync("diff")
    assert (result, out) == (status, "") and ("too old" if code == "bad_request" else "the reason") in err


@pytest.mark.slow
def test_a_closed_pipe_keeps_the_result_and_a_full_disk_is_trouble(agent: FakeAgent) -> None:
    agent.answer = lambda query: success(DIFFERS)
    reader, writer = os.pipe()
    os.close(reader)
    command = [sys.executable, "-m", "l2sync.cli", "diff"]
    with open(writer, "w") as pipe, open("/dev/full", "w") as full:
        assert [subprocess.run(command, stdout=out, check=False).returncode for out in (pipe, full)] == [1, 3]
