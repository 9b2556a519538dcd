"""Trees that hosts trust differently, with real agents: what is refused stays out, is named, and holds up nothing."""

from __future__ import annotations

import json
import os
from collections.abc import Callable

import pytest

from tests.rig.agents import Agent, Cluster, wait

pytestmark = [pytest.mark.root, pytest.mark.slow]
Make = Callable[[int], Cluster]
USER = 12345


def configured(agent: Agent, line: str) -> None:
    agent.config.write_text(agent.config.read_text() + line + "\n")


def failing(agent: Agent) -> dict[str, str]:
    told = agent.status()
    return {one["path"]: one["reason"] for one in (told or {"trees": [{"failing": []}]})["trees"][0]["failing"]}


def reasons(agent: Agent) -> str:
    return json.dumps((agent.status() or {}).get("reasons"))


def test_a_tree_that_is_not_privileged_takes_no_set_id_bit_and_nothing_of_roots(cluster: Make) -> None:
    made = cluster(3)
    a, b, c = made.agents
    configured(b, "privileged = false")
    made.start()
    made.flush()
    tool = a.place / "tool"  # outside of the tree: between chown and chmod, it is a file that anybody takes
    tool.write_text("#!/bin/sh\n")
    os.chown(tool, USER, USER)
    tool.chmod(0o4755)
    tool = tool.rename(a.tree / "tool")
    (a.tree / "roots").write_text("root's")
    plain = a.tree / "plain"
    plain.write_text("anybody's")
    os.chown(plain, USER, USER)
    assert wait(lambda: (b.tree / "plain").exists() and set(failing(b)) == {"tool", "roots"}), failing(b)
    assert wait(lambda: (c.tree / "tool").exists() and (c.tree / "roots").exists())
    assert not (b.tree / "tool").exists() and not (b.tree / "roots").exists()
    assert "set-user-id" in failing(b)["tool"] and "root" in failing(b)["roots"]
    assert wait(lambda: "web1 could not update" in reasons(a)), reasons(a)
    told = b.status()
    assert told is not None and not told["in_sync"] and told["trees"][0]["privileged"] is False
    tool.chmod(0o755)
    os.chown(a.tree / "roots", USER, USER)
    made.flush()
    made.judge()


def local(agent: Agent) -> dict[str, str]:
    told = agent.ask("local", "--json")
    assert told.returncode == 0, told.stderr
    return {one["path"]: one["what"] for one in json.loads(told.stdout)}


def test_a_tree_that_only_receives_tells_nothing_and_goes_back_to_what_the_others_have(cluster: Make) -> None:
    made = cluster(3)
    a, b, r = made.agents
    configured(r, 'direction = "receive"')
    (a.tree / "d").mkdir()
    for name in ("d/kept", "d/edited", "d/gone", "d/both"):
        (a.tree / name).write_text(f"first {name}")
    made.start()
    made.flush()
    made.judge()
    (r.tree / "d/edited").write_text("edited here")
    (r.tree / "d/gone").unlink()
    (r.tree / "d/new").write_text("new here")
    (r.tree / "d/both").write_text("both, here")
    changes = {"d/edited": "changed", "d/gone": "deleted", "d/new": "added", "d/both": "changed"}
    assert wait(lambda: local(r) == changes), local(r)
    (b.tree / "d/both").write_text("both, elsewhere")
    (b.tree / "d/later").write_text("later")
    assert wait(lambda: (r.tree / "d/later").exists() and (r.tree / "d/both").read_text() == "both, elsewhere")
    del changes["d/both"]
    assert wait(lambda: local(r) == changes), local(r)
    aside = {path.read_text() for path in (r.tree / ".l2sync/aside").rglob("*") if path.is_file()}
    assert aside == {"both, here"}
    assert not (a.tree / "d/new").exists() and (a.tree / "d/edited").read_text() == "first d/edited"
    flushed = r.ask("flush", "--timeout", "20")
    assert flushed.returncode == 1 and "not sent to other hosts" in flushed.stderr
    assert a.ask("flush", "--timeout", "30").returncode == 0
    assert r.end() == 0
    r.start()
    assert wait(lambda: r.status() is not None and local(r) == changes), "a restart changes nothing"
    undone = r.ask("restore", str(r.tree / "d/new"))
    assert undone.returncode == 0 and "one local change is undone" in undone.stdout, undone.stderr
    assert wait(lambda: sum("www" in peer["trees"] for peer in r.status()["peers"]) == 2)
    undone = r.ask("restore", "www")
    assert undone.returncode == 0, undone.stderr
    assert wait(lambda: (r.tree / "d/gone").exists() and local(r) == {}), local(r)
    made.flush()
    made.judge()
    assert "edited here" in {path.read_text() for path in (r.tree / ".l2sync/aside").rglob("*") if path.is_file()}


def test_a_tree_that_only_sends_takes_nothing_and_says_so(cluster: Make) -> None:
    made = cluster(3)
    s, a, b = made.agents
    configured(s, 'direction = "send"')
    made.start()
    made.flush()
    (s.tree / "ours").write_text("ours")
    assert wait(lambda: (a.tree / "ours").exists() and (b.tree / "ours").exists())
    made.settle()
    (a.tree / "theirs").write_text("theirs")
    assert wait(lambda: (b.tree / "theirs").exists() and "theirs" in failing(s)), failing(s)
    assert not (s.tree / "theirs").exists() and 'direction = "send"' in failing(s)["theirs"]
    assert wait(lambda: "accepts no changes" in reasons(a)), reasons(a)
    (a.tree / "theirs").unlink()
    made.settle()
