"""With real agents and the settings of `l2sync init`: a full disk, a log of two hosts, and a container's file."""

from __future__ import annotations

import os
import shutil
import time

import pytest

from tests.rig.agents import Cluster, wait
from tests.rig.file_systems import MB, mounted
from tests.system.store.test_mounted_files import container

pytestmark = [pytest.mark.root, pytest.mark.slow]
INIT = 'conflicts = "aside"\nmax_conflicts = 10\nkeep_versions_days = 7\n'


def test_large_files_wait_for_space_while_edits_and_deletions_go_on(place):
    with (
        mounted("ext4", place / "disk", place / "image", 80) as disk,
        Cluster(2, place / "cluster", [place / "large", disk / "tree"], INIT + "max_delete_percent = 100\n") as made,
    ):
        a, b = made.agents
        (a.tree / "config").write_text("first")
        made.start()
        made.settle()
        least = [shutil.disk_usage(disk).free]

        def holds(condition):
            return wait(lambda: least.append(shutil.disk_usage(disk).free) or condition())

        for number in range(45):
            (a.tree / f"{number}.bin").write_bytes(os.urandom(2 * MB))
        assert holds(lambda: b.status()["trees"][0]["failing_count"] + len(list(b.tree.glob("*.bin"))) == 45)
        assert "no space for it" in b.ask("status").stdout
        (a.tree / "config").write_text("second")
        assert holds(lambda: (b.tree / "config").read_text() == "second")
        for arrived in list(b.tree.glob("*.bin")):
            (a.tree / arrived.name).unlink()
        assert holds(lambda: sorted(os.listdir(b.tree)) == sorted(os.listdir(a.tree)))
        made.settle()
        made.judge()
        assert min(least) > 2 * MB and "tree_paused" not in (b.place / "log").read_text()


def test_a_log_of_two_hosts_is_named_and_pushes_no_deleted_file_out(place):
    with Cluster(2, place, more=INIT + 'keep_versions_size = "3M"\n') as made:
        a, b = made.agents
        (a.tree / "report").write_text("wanted")
        (a.tree / "app.log").write_bytes(os.urandom(MB // 2))
        made.start()
        made.settle()
        (a.tree / "report").unlink()
        seen, end = set(), time.monotonic() + 120
        while len(seen) < 25 and time.monotonic() < end:
            for agent in made.agents:
                with open(agent.tree / "app.log", "a") as log:
                    print(agent.number, time.time_ns(), file=log)
            time.sleep(0.1)
            seen.update(copy.name for copy in (b.tree / ".l2sync/conflicts").glob("*/*"))
        assert len(seen) >= 25
        made.settle()  # the last appends conflict too
        assert wait(lambda: [agent.status()["trees"][0]["conflicts"] for agent in made.agents] == [10, 10])
        made.settle()
        check = b.ask("status", "--check")
        assert check.returncode == 1 and "app.log has 10 conflict copies" in check.stdout
        assert "app.conflict-" in b.ask("versions", str(b.tree / "app.log")).stdout
        assert "files that change often, such as app.log, have" in " ".join(b.ask("status").stdout.split())
        assert b.ask("restore", str(b.tree / "report")).returncode == 0
        assert wait(lambda: (a.tree / "report").read_text() == "wanted")
        assert b.ask("resolve", "www", "--keep", "newest").returncode == 0
        assert wait(lambda: a.ask("status", "--check").returncode == 0)


def test_resolving_many_copies_is_no_mass_deletion(place):
    with Cluster(2, place) as made:
        a, b = made.agents
        for agent in made.agents:
            for number in range(30):
                (agent.tree / str(number)).write_text(f"{number} of {agent.number}")
            assert agent.config.write_text(agent.config.read_text() + "max_delete_percent = 20\n")
        made.start()
        made.flush()
        for agent in made.agents:  # files that came within the last minute don't count
            agent.end()
        made.start()
        made.settle()
        assert a.status()["trees"][0]["conflicts"] == 30 and a.ask("resolve", "www", "--keep", "newest").returncode == 0
        assert wait(lambda: not list(b.tree.glob("*.conflict-*")), 30)


def test_status_and_why_name_a_file_that_a_container_has_mounted(place):
    with Cluster(2, place, more=INIT) as made:
        a, b = made.agents
        (a.tree / "app.ini").write_text("first")
        made.start()
        made.settle()
        with container(b.tree / "app.ini", place / "point") as inside:
            (a.tree / "app.ini").write_text("second")
            assert b.ask_until(["app.ini is replaced here", "restart its container"], "status", "--check").returncode
            a.ask_until(["It is replaced here", "mount the directory above"], "why", str(a.tree / "app.ini"))
            inside.write_text("of the container")
        b.ask_until(["was written to through a mount", ".l2sync/aside/mounted-"], "status")
        assert wait(lambda: "written to through a mount" in (b.place / "log").read_text())
