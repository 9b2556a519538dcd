"""With real agents: conflict copies that are stored aside, and `git gc`."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import tarfile
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from l2sync.store import open_watcher
from tests.rig.agents import Agent, Cluster, wait

pytestmark = [pytest.mark.root, pytest.mark.slow]
ASIDE = 'conflicts = "aside"\n'
EARLIER = next((Path(__file__).parent / "released").glob("e8db0998*"))


def copies(agent: Agent) -> list[Path]:
    """The conflict copies on a host's disk, in the tree or in the copy area."""
    return [
        Path(directory, name)
        for directory, _, names in os.walk(agent.tree)  # which passes over directories that vanish meanwhile
        for name in names
        if ".conflict-" in name and "/.l2sync/versions/" not in directory
    ]


def test_no_copy_ever_appears_in_the_tree_and_the_commands_work(place: Path) -> None:
    with Cluster(3, place, more=ASIDE) as made:
        a, b, late = made.agents
        sites = [agent.tree / "sites-enabled" for agent in made.agents]
        sites[0].mkdir()
        (sites[0] / "site").write_text("listen 80;\n")
        made.start()
        made.settle()
        for agent in made.agents:
            agent.end()
        (sites[0] / "site").write_text("listen 81;\n")
        (sites[1] / "site").write_text("listen 82;\n")
        os.utime(sites[0] / "site", ((sites[1] / "site").stat().st_mtime - 5,) * 2)
        with ExitStack() as stack:
            watchers = [
                stack.enter_context(closing(open_watcher(agent.tree, lambda _: False, "inotify")))
                for agent in made.agents
            ]
            for agent in (a, b):
                agent.start()
            assert wait(lambda: bool(copies(a) and copies(b)))
            late.start()
            made.settle()
            reported = {path for watcher in watchers for path in watcher.read().paths}
            assert b"sites-enabled/site" in reported and not any(b".conflict-" in path for path in reported)
        for agent in made.agents:
            (copy,) = copies(agent)
            assert copy.is_relative_to(agent.tree / ".l2sync/conflicts") and copy.read_text() == "listen 81;\n"

        (listed,) = json.loads(late.ask("conflicts", "--json").stdout)
        assert late.tree / listed["path"] == copy and listed["of"] == "sites-enabled/site"
        assert late.ask("conflicts", "--diff", str(sites[2] / "site")).stdout.endswith("-listen 82;\n+listen 81;\n")
        assert late.ask("resolve", str(copy), "--keep", "this").returncode == 0
        assert wait(lambda: not any(map(copies, made.agents)))
        made.settle()
        assert [(site / "site").read_text() for site in sites] == ["listen 81;\n"] * 3
        made.judge()


def test_a_host_names_the_older_agent_that_cannot_keep_copies_aside(place: Path) -> None:
    with Cluster(2, place) as made:
        new, old = made.agents
        new.config.write_text(new.config.read_text() + ASIDE)
        old.code = place / "earlier"
        with tarfile.open(EARLIER) as archive:
            archive.extractall(old.code)
        (old.tree / "page").write_text("old")
        made.start()
        assert wait(lambda: "too old" in json.dumps(new.status()))
        assert not (new.tree / "page").exists()
        new.config.write_text(new.config.read_text().replace(ASIDE, ""))
        assert new.ask("reload").returncode == 0
        assert wait((new.tree / "page").exists)


@pytest.mark.deep
@pytest.mark.skipif(shutil.which("git") is None, reason="needs git")
def test_git_gc_needs_nobody_and_removing_the_repository_does(place: Path) -> None:
    with Cluster(2, place, more="brake_grace_s = 0\n") as made:
        a, b = made.agents

        def git(tree: Path, *words: str) -> None:
            settings = ["-c", "user.name=test", "-c", "user.email=test@example.com"]
            subprocess.run(["git", *settings, *words], cwd=tree, check=True, capture_output=True)

        made.start()
        git(a.tree, "init")
        for number in range(60):
            (a.tree / "page").write_text(f"{number}\n")
            git(a.tree, "add", "page")
            git(a.tree, "commit", "-m", str(number))
        made.flush()
        git(a.tree, "gc")
        made.flush()
        made.judge()
        git(b.tree, "fsck")
        assert "deletion_waits" not in (a.place / "log").read_text()

        shutil.rmtree(a.tree / ".git")
        assert wait(lambda: "entries are missing" in json.dumps(b.status()))
        assert (b.tree / ".git/objects/pack").is_dir()
