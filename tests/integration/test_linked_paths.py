"""`log`, `versions`, `why` and `restore` with real agents, for paths that lead through symbolic links."""

import json
import os
import subprocess

import pytest

from tests.rig.agents import Cluster
from tests.rig.gates import Gate

from .test_undo import MORE, Site

pytestmark = [pytest.mark.root, pytest.mark.slow]


@pytest.fixture(scope="module")
def two(tmp_path_factory):
    with Cluster(2, tmp_path_factory.mktemp("links"), more=MORE) as made:
        (made.agents[0].tree / "first").write_text("first")
        made.start()
        made.flush()
        yield made


@pytest.fixture
def site(two):
    """Given a release behind the link `current`, whose index.php was edited."""
    made = Site(two, f"site{len(os.listdir(two.agents[0].tree))}")
    made.top = two.agents[0].tree / made.name
    made.released = made.run("mkdir -p releases/42; echo good >releases/42/index.php; ln -s releases/42 current")
    made.run("echo bad >current/index.php")
    return made


def output(site, *words, code=0):
    done = site.agents[0].ask(*words)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def in_shell(site, script, *words):
    command = ["bash", "-ec", f'{script}; "$@"', "bash", *site.agents[0].command(*words)]
    return subprocess.run(command, cwd=site.top, capture_output=True, text=True, check=True).stdout


def test_each_command_names_the_real_path(site):
    site.run('ln -s "$PWD/current" live')
    real = f"{site.name}/releases/42/index.php"
    assert real in output(site, "log", f"{site.top}/current/index.php")
    assert real in output(site, "log", "--deployments", f"www:{site.name}/live/index.php")
    assert real in output(site, "versions", f"www:{site.name}/current/")
    assert real in output(site, "why", f"{site.top}/live/index.php")
    assert real in in_shell(site, "cd current", "versions", "index.php")
    assert real in in_shell(site, ":", "log", "current/../42/index.php")
    assert real not in output(site, "log", f"{site.top}/current")
    assert json.loads(output(site, "why", "--json", f"{site.top}/current"))["path"] == f"{site.name}/current"
    assert json.loads(output(site, "why", "--json", f"{site.top}/current/"))["path"] == f"{site.name}/releases/42"
    assert f"leads to www:{site.name}/releases/42/none" in output(site, "versions", f"{site.top}/current/none")
    with Gate(site.agents[0]) as gate:
        for route in ("log", "versions/cluster", "why", "deployments"):
            assert real in json.dumps(gate.get(f"/l2sync/v1/{route}?tree=www&path={site.name}/live/index.php"))
        assert gate.get("/l2sync/v1/log?since=04/Mar/2026:14:05:06%20CET")["changes"], "its sandbox can load dateparser"
    assert f"restored www:{real}" in output(site, "restore", f"www:{site.name}/current/index.php")
    assert (site.top / "current/index.php").read_text() == "good\n"


def test_a_deleted_target_comes_back(site):
    in_shell(site, "cd current; rm -r ../42", "flush")
    assert "releases/42/index.php" in output(site, "versions", f"{site.top}/current/index.php")
    assert "releases/42/index.php" in in_shell(site, "mkdir releases/42; cd current; rmdir ../42", "log", "index.php")
    site.restore(site.released, below="current/")
    assert (site.top / "current/index.php").read_text() == "good\n"


@pytest.mark.parametrize("name", ["current", "current/"])
def test_a_switched_link_is_not_restored_by_deleting_its_new_target(site, name):
    site.run("mkdir releases/43; echo new >releases/43/index.php; ln -sfn releases/43 current")
    refusal = site.restore(site.released, below="current/index.php", code=1).stderr
    assert "led to releases/42" in refusal and f"to switch it back, restore www:{site.name}/current;" in refusal
    site.restore(site.released, below=name)
    assert os.readlink(site.top / "current") == "releases/42"
    assert (site.top / "releases/43/index.php").exists()


def test_a_new_link_is_not_restored_by_deleting_its_target(site):
    site.run("mkdir releases/43; echo new >releases/43/index.php; ln -s releases/43 live")
    assert "did not exist" in site.restore(site.released, below="live/index.php", code=1).stderr
    site.restore(site.released, below="live/")
    assert not (site.top / "live").is_symlink() and (site.top / "releases/43/index.php").exists()


def test_a_link_whose_former_target_is_gone_is_restored_with_a_warning(site):
    site.run("mkdir releases/43; ln -sfn releases/43 current")
    assert "not the files in releases/42\n" in site.restore(site.released, "--dry-run", below="current/").stderr
    site.run("rm -r releases/42")
    warning = site.restore(site.released, "--dry-run", below="current/").stderr
    assert f"{site.name}/releases/42 was deleted since: restore that first" in warning


def test_a_deleted_link_whose_target_is_gone_comes_back_with_a_warning(site):
    before = site.run("mkdir r1; ln -s r1 live")
    site.run("rm -r live r1")
    assert "r1 was deleted since: restore that first" in site.restore(before, below="live").stderr


def test_a_link_that_a_restore_deletes_is_said_to_be_deleted(site):
    before = site.run("mkdir r1")
    site.run("ln -s r1 live")
    assert f"deletes it; to restore its files, name {site.name}/r1\n" in site.restore(before, below="live").stderr


def test_a_directory_that_is_a_link_now_keeps_its_history(site):
    before = site.run("mkdir html; echo old >html/index.php; echo old >html/gone.php")
    site.run("rm -r html")
    site.run("ln -s current html")
    for command in ("log", "versions"):
        listed = output(site, command, f"{site.top}/html/index.php")
        assert "html/index.php" in listed and "releases/42/index.php" in listed
    assert "html/gone.php" in output(site, "log", "--deployments", f"{site.top}/html/gone.php")
    assert "html/gone.php" in site.agents[0].ask("why", f"{site.top}/html/gone.php").stdout
    site.restore(before, below="html/")
    assert not (site.top / "html").is_symlink() and (site.top / "html/index.php").read_text() == "old\n"
    assert (site.top / "current/index.php").read_text() == "bad\n"


def test_a_loop_and_a_way_out_are_refused(site, tmp_path):
    (tmp_path / "file").touch()
    site.run(f"ln -s loop loop; ln -s {tmp_path} out")
    for command in (["log"], ["log", "-d"], ["versions"], ["why"], ["restore"], ["restore", "--before", "now"]):
        assert "loop of symbolic links" in output(site, *command, f"{site.top}/loop/file", code=64)
        assert f"to {tmp_path}, which is not in www" in output(site, *command, f"{site.top}/out/file", code=64)
