"""`l2sync diff`, the paths in status and flush, and the manual's mail hook, with real agents."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.rig.agents import Cluster, wait

from .test_earlier_version import unpack

pytestmark = [pytest.mark.root, pytest.mark.slow]
Make = Callable[[int], Cluster]


def mail_hook(mailbox: Path) -> str:
    """The hook of the manual, with a file in the place of mail(1)."""
    manual = (Path(__file__).parents[2] / "docs/hooks.md").read_text()
    (hook,) = [block for block in re.findall(r"```toml\n(.*?)```", manual, re.DOTALL) if "| mail " in block]
    return re.sub(r"\| mail .* admin", f">> {mailbox}", hook)


def test_a_lasting_difference_is_listed_named_and_mailed(cluster: Make) -> None:
    made = cluster(2)
    a, b = made.agents
    mailbox = made.place / "mailbox"
    a.config.write_text(a.config.read_text() + mail_hook(mailbox))
    (a.tree / "42").mkdir()
    (a.tree / "current").symlink_to("42")
    for name in ("42/index.php", "private"):
        (a.tree / name).write_text("old")
    made.start()
    made.flush()
    a.host.popen([sys.executable, "-m", "l2sync.cli", "hooks", "--config", str(a.config)], stderr=subprocess.DEVNULL)
    same = a.ask("diff")
    assert (same.returncode, same.stdout, same.stderr) == (0, "no difference from web1\n", "")

    assert b.ask("pause", "www").returncode == 0
    assert a.ask("diff").returncode == 3, "what changes there is not known"
    (a.tree / "42/index.php").write_text("new")
    (a.tree / "private").chmod(0o600)
    (a.tree / os.fsdecode(b"odd\n\xff")).write_text("new")
    listed = a.ask("diff")
    assert listed.returncode == 1 and listed.stdout.splitlines() == [
        "web1: paused on web1 for maintenance; `l2sync resume www` there ends the pause",
        "  other content on web1  www:42/index.php",
        r"  missing on web1        www:odd\n\xff",
        "  other rights on web1   www:private",
    ]
    linked = json.loads(b.ask("diff", str(b.tree / "current/index.php"), "--host", "web0", "--json").stdout)
    assert [(one["path"], one["how"]) for one in linked["differences"]] == [("42/index.php", ["content"])]

    assert wait(lambda: "WARNING" in mailbox.read_text())
    named = r"www: web1 differs in 42/index.php, odd"
    assert named in mailbox.read_text()
    checked, flushed = a.ask("status", "--check"), a.ask("flush")
    assert checked.returncode == flushed.returncode == 1 and named in checked.stdout and named in flushed.stderr
    assert "differs in 42/index.php" in " ".join(a.ask("status").stdout.split())

    assert b.ask("resume", "www").returncode == 0
    assert wait(lambda: "OK - IN SYNC on 2 of 2 hosts" in mailbox.read_text())
    assert [line.split()[0] for line in mailbox.read_text().splitlines()] == ["WARNING", "OK"]
    assert a.ask("diff").returncode == a.ask("status", "--check").returncode == 0


def test_an_unfinished_file_is_listed_and_stays_unsent(cluster: Make) -> None:
    made = cluster(2)
    a, b = made.agents
    made.start()
    made.flush()
    with open(b.tree / "upload", "w") as file:
        print("half", file=file, flush=True)
        listed = a.ask_until(["web1: still open for writing", "missing here, exists on web1  www:upload"], "diff")
        assert listed.returncode == 1 and not (a.tree / "upload").exists()


@pytest.mark.extended
@pytest.mark.parametrize("release", ["e8db0998", "dc18690b", "d030b3c9"])
def test_a_host_of_an_earlier_release_is_named(cluster: Make, tmp_path: Path, release: str) -> None:
    made = cluster(2)
    new, old = made.agents
    old.code = unpack(release, tmp_path)
    made.start()
    made.settle()
    listed = new.ask("diff")
    assert (listed.returncode, listed.stdout) == (3, "")
    assert re.fullmatch(r"l2sync: www: not compared with web1: .*upgrade it; .* is the same\n", listed.stderr)
    refused = old.ask("diff")
    assert refused.returncode == 3 and "the running agent is too old" in refused.stderr
