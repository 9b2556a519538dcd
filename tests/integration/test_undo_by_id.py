"""`l2sync undo` with real agents: what a deployment is, and how it is reverted."""

import json
import os
import pty
import random
import signal
import subprocess
import time

import pytest

from l2sync.client.errors import RequestFailed
from l2sync.schema.history import UndoQuery
from tests.rig.agents import Cluster, wait

from .test_earlier_version import unpack
from .test_undo import BAD_RELEASE, MORE, RELEASE, Site, random_script

pytestmark = [pytest.mark.root, pytest.mark.slow]
AS_WEB = "setpriv --reuid 33 --regid 33 --clear-groups"
RELEASES = """
mkdir -p releases/42 uploads; echo $PWD 42 > releases/42/index.php; ln -s releases/42 current
echo started > uploads/app.log; echo started > access.log; chown -R 33:33 uploads
"""
VISITORS = f"""
n=0
while [ ! -e "$STOP" ]; do
    n=$((n + 1)); echo hit >> access.log
    {AS_WEB} sh -c "echo $n > uploads/order-$n.pdf; echo $n >> uploads/app.log"; sleep 0.3
done
"""


@pytest.fixture(scope="module")
def three(tmp_path_factory):
    with Cluster(3, tmp_path_factory.mktemp("undo"), more=MORE) as made:
        (made.agents[0].tree / "first").write_text("first")
        made.start()
        made.flush()
        yield made


class Shop(Site):
    def deployments(self, host=0, user=None):
        done = self.agents[host].ask("log", f"www:{self.name}", "--deployments", "--json")
        assert done.returncode == 0, done.stderr
        return [found for found in map(json.loads, done.stdout.splitlines()) if user in (None, found["user"])]

    def deploy(self, script, host=0):
        """Run a script, and return the id of the deployment."""
        self.run(script, host)
        return self.deployments(host)[-1]["id"]

    def undo(self, name, *more, host=0, code=0):
        done = self.agents[host].ask("undo", name, *(more or ["--yes"]))
        assert done.returncode == code, done.stdout + done.stderr
        self.flush(host)
        return done

    def locked(self, script, *options):
        agent = self.agents[0]
        words = "lock", f"www:{self.name}", "--socket", str(agent.socket), *options, "--", "bash", "-ec", script
        subprocess.run(agent.command(*words), cwd=agent.tree / self.name, check=True)

    def with_visitors(self, work, place):
        """Call a function while a web server writes uploads and logs on the same host."""
        environment, where = {**os.environ, "STOP": str(place / "stop")}, self.agents[0].tree / self.name
        with subprocess.Popen(["bash", "-ec", VISITORS], cwd=where, env=environment) as visitors:
            try:
                assert wait((where / "uploads/order-2.pdf").exists)
                work()
                time.sleep(0.7)
            finally:
                (place / "stop").touch()
        assert visitors.returncode == 0
        self.flush(0)


@pytest.fixture
def shop(three):
    return Shop(three, f"site{len(os.listdir(three.agents[0].tree))}")


def without_visitors(state):
    return {path: value[:3] for path, value in state.items() if not path.startswith(("uploads/", "access.log"))}


def of_visitors(state):
    return {path: value[:3] for path, value in state.items() if path.startswith(("uploads/", "access.log"))}


@pytest.mark.parametrize("host", [0, 1], ids=["where it was deployed", "elsewhere"])
def test_a_deployment_is_undone_and_so_is_that(shop, host):
    shop.run(RELEASE)
    good, name, bad = shop.state(), shop.deploy(BAD_RELEASE), shop.state()
    preview = json.loads(shop.undo(name, "--dry-run", "--json", host=host).stdout)
    assert shop.state() == bad and not preview["applied"] and preview["undone"]["id"] == name
    undo = json.loads(shop.undo(name.upper(), "--yes", "--json", host=host).stdout)["deployment"]
    assert shop.state() == good
    assert "is undone already" in shop.undo(name, host=2).stdout
    assert all([found["id"] for found in shop.deployments(at)][-2:] == [name, undo] for at in range(3))
    listed = shop.agents[2].ask("undo").stdout
    assert f"(undone by {undo})" in listed and f"undo of {name}" in listed
    shop.undo(undo, host=2)
    assert shop.state() == bad
    assert json.loads(shop.agents[0].ask("conflicts", "--json").stdout) == []


SLOW = {
    "as root": "mkdir releases/43; echo 43 > releases/43/index.php; sleep 4; echo 43 > releases/43/b; sleep 3",
    "for the web server": (
        "mkdir -p releases/43/lib; echo 43 | tee releases/43/index.php > releases/43/lib/b;"
        "chown -R 33:33 releases/43; sleep 4"
    ),
}


@pytest.mark.parametrize("script", SLOW.values(), ids=SLOW)
def test_uploads_and_logs_are_no_part_of_a_slow_deployment(shop, script, tmp_path):
    shop.run(RELEASES)
    good, where = shop.state(), shop.agents[0].tree / shop.name
    earlier = {made["id"] for made in shop.deployments(2)}

    def deploy():
        (shop.agents[1].tree / shop.name / "uploads/from-another-host").write_text("root's")
        subprocess.run(["bash", "-ec", f"{script}; ln -sfn releases/43 current"], cwd=where, check=True)

    shop.with_visitors(deploy, tmp_path)
    shop.run(f"{AS_WEB} touch uploads/later.pdf")
    before, found = shop.state(), [made for made in shop.deployments(2) if made["id"] not in earlier]
    (name,) = (made["id"] for made in found if any("releases" in path or "current" in path for path in made["paths"]))
    shop.undo(name, host=2)
    assert without_visitors(shop.state()) == without_visitors(good)
    assert of_visitors(shop.state()) == of_visitors(before) and len(of_visitors(before)) > 10


def test_all_under_a_lock_is_one_deployment_with_its_label(shop, tmp_path):
    shop.run(RELEASES)
    good, agent = shop.state(), shop.agents[0]
    flush = subprocess.list2cmdline(agent.command("flush", "--socket", str(agent.socket)))
    script = f"echo 1 > page; {flush}; sleep 3; echo 22 > page; install -o 33 page other; rm -r releases"
    shop.with_visitors(lambda: shop.locked(script, "-m", "release\n43 für alle"), tmp_path)
    before = shop.state()
    locks = [[one for one in shop.deployments(host) if one["kind"] == "lock"] for host in range(3)]
    assert len({one["id"] for (one,) in locks}) == 1 and locks[1][0]["label"] == "release 43 für alle"
    shop.undo(locks[1][0]["id"], host=1)
    assert without_visitors(shop.state()) == without_visitors(good) and of_visitors(shop.state()) == of_visitors(before)


def test_what_precedes_and_follows_a_lock_is_no_part_of_it(shop):
    where = shop.agents[0].tree / shop.name
    (where / "before").touch()
    shop.locked("touch first")
    shop.locked("true")
    shop.locked("touch second")
    shop.run("touch after")
    names = [one["paths"][-1].rpartition("/")[2] for one in shop.deployments(1)]
    assert names == ["before", "first", "second", "after"]


def test_a_path_that_was_changed_since_is_named_and_left_unless_forced(shop):
    shop.run("for name in a b c d; do echo $PWD $name > $name; done")
    good, name = shop.state(), shop.deploy("for name in a b c e; do echo bad > $name; done; rm d; mkdir f; touch f/g")
    shop.run("echo hotfix > a; rm b; echo again > d; touch f/upload", host=1)
    errors = shop.undo(name, code=1).stderr
    assert all(f"leaving www:{shop.name}/{path}: it was" in errors for path in "abd") and "on web1" in errors
    assert "other files are in it" in errors and "--force" in errors
    contents = {path: value[0] for path, value in shop.state().items()}
    assert contents == {".": None, "a": b"hotfix\n", "c": good["c"][0], "d": b"again\n", "f": None, "f/upload": b""}
    shop.undo(name, "--yes", "--force")
    assert {path: value for path, value in shop.state().items() if path[0] != "f"} == good


def test_only_what_is_back_under_another_name_counts_as_moved(shop):
    shop.run("mkdir d; echo a > d/a; echo old > old; ln -s old current")
    shop.deploy("echo newer > new; ln -sfn new current; rm old; mv d e")
    assert shop.deployments(1)[-1]["counts"] == {"added": 1, "changed": 1, "deleted": 1, "moved": 2}


def test_an_undo_that_left_a_path_is_listed_as_partial_until_it_is_forced(shop):
    shop.run("echo 1 | tee a > b")
    name = shop.deploy("echo 22 | tee a > b")
    shop.run("echo 333 > b", host=1)
    for options, code, words in ((), 1, "partly undone"), (("--force",), 0, "undone"):
        undo = json.loads(shop.undo(name, "--yes", "--json", *options, code=code).stdout)["deployment"]
        assert f"({words} by {undo})" in shop.agents[2].ask("undo").stdout


def test_an_undo_says_that_it_waits_for_the_lock_of_another_host(shop, tmp_path):
    shop.run("echo 1 > a")
    good, name, other = shop.state(), shop.deploy("echo 22 > a"), shop.agents[1]
    words = "lock", f"www:{shop.name}", "--socket", str(other.socket), "--", "sh", "-c", "touch held; cat"
    with subprocess.Popen(other.command(*words), cwd=tmp_path, stdin=subprocess.PIPE):
        assert wait((tmp_path / "held").exists)
        done = shop.agents[0].ask("undo", name, "--yes")
        assert done.returncode == 0 and f"web1 has locked www:{shop.name}: the other hosts may get these" in done.stderr
        assert (other.tree / shop.name / "a").read_text() == "22\n"
    shop.flush(0)
    assert shop.state() == good


def test_a_new_directory_stays_with_a_file_that_was_changed_since(shop):
    shop.run("echo 1 > old")
    name = shop.deploy("mkdir new; echo 1 | tee new/a > new/b")
    shop.run("echo 22 > new/a", host=1)
    done = shop.undo(name, code=1)
    assert f"leaving www:{shop.name}/new/: it contains {shop.name}/new/a, which stays" in done.stderr
    assert f"partly undid {name}" in done.stdout and "cannot" not in done.stdout + done.stderr


def test_no_link_is_left_dangling_unless_forced(shop):
    shop.run(RELEASES)
    copy = shop.deploy("cp -r releases/42 releases/43")
    switch = shop.deploy("ln -sfn releases/43 current")
    shop.run("rm -r releases/42")
    state = shop.state()
    assert shop.undo(copy, code=1).stderr.count("current points to it") == 1
    assert "releases/42 was deleted since" in shop.undo(switch, code=1).stderr and shop.state() == state
    assert "(releases/43 -> releases/42)" in shop.undo(switch, "--yes", "--force").stdout


def test_a_repository_that_was_used_since_stays_whole(shop):
    commit = "git add .; git -c user.name=test -c user.email=test@localhost commit -qm release"
    shop.run(f"git init -q; echo $PWD > page; {commit}")
    good, name = shop.state()["page"], shop.deploy(f"echo bad > page; {commit}")
    shop.run("touch .git/index")
    assert "the whole repository stays" in shop.undo(name, code=1).stderr and shop.state()["page"] == good
    shop.run("git fsck; git status")


def test_a_path_that_this_host_ignores_is_named(shop):
    name = shop.deploy("touch x.cache y")
    shop.run("echo '*.cache' > .l2syncignore")
    assert "x.cache: this host ignores it" in shop.undo(name, host=1, code=1).stderr and "y" not in shop.state()


def test_a_busy_path_that_is_left_does_not_outdate_the_preview(shop):
    name = shop.deploy("touch page debug.log")
    shop.run("echo 1 >> debug.log")
    plan = json.loads(shop.undo(name, "--dry-run", "--json", code=1).stdout)["id"]
    shop.run("echo 2 >> debug.log")
    shop.agents[0].request(UndoQuery(name, plans=(plan,)))
    shop.flush(0)
    assert shop.state().keys() == {".", "debug.log"}


def test_a_lock_of_two_trees_is_one_deployment_and_so_is_its_undo(place):
    with Cluster(2, place, more=MORE) as cluster:
        for agent in cluster.agents:
            (agent.place / "etc").mkdir()
            with agent.config.open("a") as config:
                config.write(f'[[tree]]\nname = "etc"\npath = "{agent.place}/etc"\n{MORE}')
        cluster.start()
        cluster.settle()
        first, second = cluster.agents
        files = [first.tree / "page", first.place / "etc/site.conf"]
        words = "lock", "www", "etc", "--socket", str(first.socket), "--", "touch", *map(str, files)
        subprocess.run(first.command(*words), check=True)
        cluster.flush()
        for exists in (False, True):
            name = json.loads(second.ask("undo", "--json").stdout.splitlines()[-1])["id"]
            assert second.ask("undo", name, "--yes").returncode == 0 and second.ask("flush").returncode == 0
            assert [file.exists() for file in files] == [exists, exists]


def test_deployments_are_undone_one_after_the_other(shop):
    states, names = [], []
    for number in range(3):
        names.append(shop.deploy(f"echo $PWD {number} > page; ln -sfn {number} link"))
        states.append(shop.state())
    shop.undo(names[1], code=1)
    for number in (2, 1):
        shop.undo(names[number], host=number)
        assert shop.state() == states[number - 1]


def test_a_directory_is_not_opened_around_a_newer_file_unless_forced(shop):
    shop.run("mkdir d e; echo $PWD > e/f")
    name = shop.deploy("chmod -R go= d e")
    shop.run("echo secret > d/key")
    assert "d/key, which was written since" in shop.undo(name, code=1).stderr
    assert [shop.state()[path][2][0] for path in ("d", "e", "e/f")] == ["0o40700", "0o40755", "0o100644"]
    shop.undo(name, "--yes", "--force")
    assert shop.state()["d"][2][0] == "0o40755" and "d/key" in shop.state()


def test_a_directory_is_opened_around_a_file_whose_change_was_undone(shop):
    shop.run("mkdir d; echo public > d/f")
    good, names = shop.state(), [shop.deploy("chmod 700 d"), shop.deploy("echo secret > d/f")]
    for name in reversed(names):
        shop.undo(name)
    assert shop.state() == good


def test_it_asks_and_does_only_what_it_has_shown(shop):
    shop.run("echo $PWD > f; echo $PWD > g")
    good, name, agent = shop.state(), shop.deploy("echo bad > f; echo bad > g"), shop.agents[0]
    command = agent.command("undo", name, "--socket", str(agent.socket))
    unasked = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    assert unasked.returncode == 1 and f"would undo {name}" in unasked.stdout and "--yes" in unasked.stderr
    plan = json.loads(shop.undo(name, "--dry-run", "--json").stdout)["id"]
    hotfix = shop.deploy("echo hotfix > f")
    with pytest.raises(RequestFailed, match="changed since the preview"):
        agent.request(UndoQuery(name, plans=(plan,)))
    shop.undo(hotfix)
    for answer, expected in ((b"n\n", shop.state()), (b"y\n", good)):
        master, terminal = pty.openpty()
        os.write(master, answer)
        subprocess.run(command, stdin=terminal, capture_output=True)
        os.close(master)
        os.close(terminal)
        shop.flush(0)
        assert shop.state() == expected


def test_an_unknown_id_changes_nothing(shop):
    name, state = shop.deploy("echo 1 > f"), shop.state()
    for word, text in [("00000000", "no deployment has the id"), (name[:-1], "is not a"), ("", "is not a")]:
        errors = shop.undo(word, code=1).stderr
        assert text in errors and "l2sync undo lists" in errors
    assert shop.agents[0].ask("undo", "--yes").returncode == 64 and shop.state() == state


def test_a_link_leads_to_a_whole_release_at_all_times_on_all_hosts(shop):
    make = "mkdir {0}; for n in $(seq 300); do echo $PWD {0} $n > {0}/$n; done; ln -s {0} new; mv -T new current"
    shop.run(make.format("r1") + "; mkdir stays; (cd stays; touch $(seq 900))")
    shop.agents[0].ask("approve", "www", "--for", "20s")
    name, agent, seen = shop.deploy(make.format("r2") + "; rm -r r1"), shop.agents[1], set()
    command = agent.command("undo", name, "--yes", "--socket", str(agent.socket))
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as undo:
        end = time.monotonic() + 60
        while any((one.tree / shop.name / "r2").exists() for one in shop.agents) and time.monotonic() < end:
            for link in (one.tree / shop.name / "current" for one in shop.agents):
                target, count = os.readlink(link), len(list(link.glob("*")))
                if os.readlink(link) == target:
                    seen.add((target, count))
            time.sleep(0.002)
    assert undo.returncode == 0 and seen | {("r1", 300)} == {("r1", 300), ("r2", 300)}


def test_the_ids_stay_when_the_author_is_away_or_a_host_was(shop):
    shop.run("echo $PWD > f")
    good = shop.state()
    shop.agents[2].end(signal.SIGTERM)
    shop.run("echo 1 > f; touch g")
    shop.locked("echo 2 > f; sleep 3; echo 33 > f", "-m", "label")
    shop.flush(0)
    expected = [(one["id"], one["label"], one["counts"]) for one in shop.deployments(0)]
    shop.agents[2].start()
    shop.cluster.settle()
    assert [(one["id"], one["label"], one["counts"]) for one in shop.deployments(2)] == expected
    shop.agents[0].end(signal.SIGTERM)
    try:
        assert [(one["id"], one["label"], one["counts"]) for one in shop.deployments(1)] == expected
        assert "web0 could not be asked" in shop.undo(expected[-1][0], host=1).stderr
        shop.undo(expected[-2][0], host=1)
    finally:
        shop.agents[0].start()
        shop.cluster.settle()
    assert shop.state() == good


def test_an_undo_whose_agent_is_killed_is_reported_and_finished(shop):
    shop.run("for n in $(seq 4100); do echo $PWD $n > $n; done")
    good, name, agent = shop.state(), shop.deploy("for n in $(seq 4100); do echo bad $n > $n; done"), shop.agents[0]
    bad, where = shop.state(), agent.tree / shop.name
    with subprocess.Popen(agent.command("undo", name, "--yes", "--socket", str(agent.socket))):
        while "bad" in (where / "1").read_text():
            time.sleep(0.001)
        agent.end(signal.SIGKILL)
    assert "bad" in (where / "999").read_text()
    agent.start()

    def is_finished():
        status = json.loads(agent.ask("status", "--json").stdout or '{"in_sync": false}')
        assert not status["in_sync"] or "bad" not in (where / "999").read_text()
        return status["in_sync"]

    assert wait(is_finished, 90)
    shop.flush(0)
    (undo,) = (one for one in shop.deployments(1) if one["kind"] == "undo")
    assert shop.state() == good and not undo["unfinished"] and undo["counts"]["changed"] == 4100
    shop.undo(undo["id"], host=2)
    assert shop.state() == bad


def test_a_deployment_of_the_last_release_is_undone_before_and_after_its_upgrade(place):
    with Cluster(3, place, more=MORE) as cluster:
        new, cluster.agents[2].code = cluster.agents[2].code, unpack("d030b3c9", place / "earlier")
        cluster.start()
        cluster.settle()
        shop = Shop(cluster, "site")
        shop.run("echo 1 > f; echo 1 > g")
        good = shop.state()
        shop.run("echo 2 > f; touch h", host=2)
        bad, name = shop.state(), shop.deployments(0)[-1]["id"]
        assert shop.deployments(1)[-1]["id"] == name
        undo = json.loads(shop.undo(name, "--yes", "--json", host=1).stdout)["deployment"]
        assert shop.state() == good
        shop.undo(undo)
        cluster.agents[2].end(signal.SIGTERM)
        cluster.agents[2].code = new
        cluster.agents[2].start()
        cluster.settle()
        assert shop.state() == bad
        (name,) = (one["id"] for one in shop.deployments(0) if one["author"] == "web2")
        shop.undo(name)
        assert shop.state() == good


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(12))
def test_random_deployments_are_undone_in_reverse_on_any_host(shop, seed):
    rng, history = random.Random(seed), []
    shop.flush(0)
    shop.agents[0].ask("approve", "www", "--for", "1h")
    for _ in range(6):
        history.append((shop.state(), shop.deploy(random_script(rng) + f"; touch {len(history)}", rng.randrange(3))))
    for state, name in reversed(history):
        shop.undo(name, host=rng.randrange(3))
        assert shop.state() == state
