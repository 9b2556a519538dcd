"""Point-in-time restores with real agents: `restore --before`, the cluster's versions, and deployments."""

import json
import os
import pty
import random
import re
import shlex
import signal
import stat
import subprocess
import time

import pytest

from l2sync.cli.base.connection import named
from l2sync.client.errors import RequestFailed
from l2sync.schema.history import RestoreBeforeQuery
from tests.rig.agents import Cluster, wait

from .test_earlier_version import unpack

pytestmark = [pytest.mark.root, pytest.mark.slow]
MORE = "keep_versions_days = 7\n"


@pytest.fixture(scope="module")
def three(tmp_path_factory):
    with Cluster(3, tmp_path_factory.mktemp("undo"), more=MORE) as made:
        (made.agents[0].tree / "first").write_text("first")
        made.start()
        made.flush()
        yield made


class Site:
    """A directory of its own in the cluster's tree."""

    def __init__(self, cluster, name):
        self.cluster, self.name, self.agents = cluster, name, cluster.agents
        (self.agents[0].tree / name).mkdir()

    def run(self, script, host=0):
        """Run a script in it, and return a time at which all hosts have the result."""
        subprocess.run(["bash", "-ec", script], cwd=self.agents[host].tree / self.name, check=True)
        return self.flush(host)

    def flush(self, host):
        done = self.agents[host].ask("flush", "--timeout", "60")
        assert done.returncode == 0, done.stderr
        return f"@{time.time():.3f}"

    def restore(self, before, *more, host=0, below="", code=0):
        done = self.agents[host].ask("restore", f"www:{self.name}/{below}", "--before", before, *(more or ["--yes"]))
        assert done.returncode == code, done.stdout + done.stderr
        self.flush(host)
        return done

    def state(self):
        """What all running hosts have."""
        first, *others = (state_of(one.tree / self.name) for one in self.cluster.running())
        for other in others:
            assert other == first
        return first

    def lose_versions(self, path):
        for one in self.agents:
            subprocess.run(["rm", "-rf", one.tree / ".l2sync/versions" / self.name / path], check=True)


def state_of(top):
    found, inodes = {}, {}
    for path in [top, *sorted(top.rglob("*"))]:
        status, name = path.lstat(), str(path.relative_to(top))
        content = os.readlink(path) if path.is_symlink() else path.read_bytes() if path.is_file() else None
        xattrs = {} if path.is_symlink() else {key: os.getxattr(path, key) for key in os.listxattr(path)}
        mtime = None if stat.S_ISDIR(status.st_mode) else status.st_mtime_ns
        rights = oct(status.st_mode), status.st_uid, status.st_gid, xattrs
        found[name] = content, mtime, rights, inodes.setdefault(status.st_ino, name)
    return found


@pytest.fixture
def site(three):
    return Site(three, f"site{len(os.listdir(three.agents[0].tree))}")


RELEASE = """
for n in $(seq 30); do echo "$PWD page $n" > p$n.php; done
mkdir -p lib/deep empty was-dir; echo $PWD a > lib/deep/a; echo $PWD b > was-dir/b; echo $PWD c > was-file
ln -s p1.php link; echo $PWD h > hard1; ln hard1 hard2; : > nothing; echo $PWD m > moved; echo $PWD o > owned
head -c 700000 /dev/urandom > large; truncate -s 3M sparse; echo $PWD >> sparse; echo $PWD n > $'caf\\xe9 \\n'
python3 -c 'import os; os.setxattr("owned", "user.note", b"1")'
"""
BAD_RELEASE = """
for n in $(seq 29); do echo "bad $n" > .new; mv .new p$n.php; done; rm p30.php; echo $PWD added > added.php
rm -r lib empty was-dir was-file hard? nothing sparse caf*; echo x > was-dir; mkdir was-file; echo y > was-file/y
ln -sfn added.php link; mv moved there; chown 33:33 owned; chmod 640 owned; head -c 700000 /dev/urandom > large
python3 -c 'import os; os.removexattr("owned", "user.note")'
"""


@pytest.mark.parametrize("host", [0, 1], ids=["where it was deployed", "elsewhere"])
def test_a_deployment_is_undone_and_so_is_that(site, host):
    before, good = site.run(RELEASE), site.state()
    site.run(BAD_RELEASE)
    site.run("echo later > there; echo outside > ../first", host=2)
    bad = site.state()
    preview = json.loads(site.restore(before, "--dry-run", "--json", host=host).stdout)
    assert site.state() == bad and not preview["applied"] and not preview["failed"]
    steps = {one["path"].partition("/")[2]: (one["action"], one["source"]) for one in preview["steps"]}
    assert (steps["p1.php"], steps["p30.php"]) == (("replace", "web1"), ("create", "web1"))
    assert (steps["added.php"], steps["owned"]) == (("delete", ""), ("attributes", ""))
    done = site.restore(before, host=host)
    assert site.state() == good and (site.agents[0].tree / "first").read_text() == "outside\n"
    assert "nothing changed" in site.restore(before, host=host).stdout
    line = shlex.split(done.stdout.partition("to undo this: l2sync ")[2])
    assert site.agents[2].ask(*line, "--yes").returncode == 0
    site.flush(2)
    assert site.state() == bad
    assert json.loads(site.agents[0].ask("conflicts", "--json").stdout) == []


def test_it_asks_and_does_only_what_it_has_shown(site):
    before, good = site.run("echo $PWD > f"), site.state()
    site.run("echo bad > f")
    agent = site.agents[0]
    command = agent.command("restore", f"www:{site.name}", "--before", before, "--socket", str(agent.socket))
    unasked = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    assert unasked.returncode == 1 and "would restore" in unasked.stdout and "--yes" in unasked.stderr
    plan = json.loads(site.restore(before, "--dry-run", "--json").stdout)["id"]
    site.run("echo hotfix > f")
    with pytest.raises(RequestFailed, match="changed since the preview"):
        agent.request(RestoreBeforeQuery(named(f"www:{site.name}"), float(before[1:]), plan=plan))
    bad = site.state()
    for answer, expected in ((b"n\n", bad), (b"y\n", good)):
        master, terminal = pty.openpty()
        os.write(master, answer)
        subprocess.run(command, stdin=terminal, capture_output=True)
        os.close(master)
        os.close(terminal)
        site.flush(0)
        assert site.state() == expected


def test_no_link_is_switched_to_a_release_that_lacks_a_file(site):
    before = site.run("mkdir r1; echo $PWD 1 > r1/a; echo $PWD 2 > r1/b; ln -s r1 current")
    site.run("mkdir r2; echo 3 > r2/a; ln -sfn r2 current; rm -r r1")
    site.lose_versions("r1/b")
    for flag in ("--dry-run", "--yes"):
        assert "r1/b: no host that could be asked keeps" in site.restore(before, flag, code=1).stderr
    assert site.state().keys() == {".", "current", "r1", "r1/a", "r2", "r2/a"} and site.state()["current"][0] == "r2"


def test_a_switched_link_leads_to_a_whole_release_at_all_times_on_all_hosts(site):
    make = "mkdir {0}; for n in $(seq 300); do echo $PWD {0} $n > {0}/$n; done; ln -s {0} new; mv -T new current"
    before = site.run(make.format("r1"))
    site.run(make.format("r2") + "; mkdir stays; (cd stays; touch $(seq 900))")
    site.agents[0].ask("approve", "www", "--for", "10s")
    site.run("rm -r r1")
    agent, seen = site.agents[0], set()
    words = "restore", f"www:{site.name}", "--before", before, "--yes", "--socket", str(agent.socket)
    with subprocess.Popen(agent.command(*words), stdout=subprocess.DEVNULL) as restore:
        end = time.monotonic() + 60
        while any((one.tree / site.name / "r2").exists() for one in site.agents) and time.monotonic() < end:
            for link in (one.tree / site.name / "current" for one in site.agents):
                target, count = os.readlink(link), len(list(link.glob("*")))
                if os.readlink(link) == target:
                    seen.add((target, count))
            time.sleep(0.002)
    site.flush(0)
    assert restore.returncode == 0 and seen | {("r1", 300)} == {("r1", 300), ("r2", 300)}
    assert len(site.state()) == 303, "the deletion guard doesn't ask again"


def test_nothing_comes_back_for_users_who_were_kept_out(site):
    before, closed = site.run("mkdir -p d/e; chmod 700 d; echo $PWD > d/e/secret"), site.state()
    site.run("rm d/e/secret")
    site.run("chmod 755 d")
    assert "more users could reach it" in site.restore(before, below="d/e", code=1).stderr
    assert "d/e/secret" not in site.state()
    site.restore(before)
    assert site.state() == closed


def test_a_directory_is_not_opened_around_a_file_that_stays(site):
    before = site.run("mkdir d e; echo $PWD d > d/f; echo $PWD e > e/f")
    site.run("chmod 700 d e")
    site.run("echo secret > d/f; echo secret > e/f")
    site.lose_versions("d")
    assert f"d/: it contains {site.name}/d/f, which could not" in site.restore(before, code=1).stderr
    assert [site.state()[path][2][0] for path in ("d", "e", "e/f")] == ["0o40700", "0o40755", "0o100644"]


def test_a_directory_is_not_opened_around_files_that_are_not_synced(site):
    before, other = site.run("mkdir d"), site.agents[1]
    site.run("chmod 700 d")
    with open(other.tree / site.name / "d/dump", "wb", buffering=0) as file:
        file.write(b"secret")
        assert "d/dump on web1 is newer, and not synced" in site.restore(before, code=1).stderr
    other.ask("pause", "www")
    site.agents[0].ask_until(["paused"], "status")
    done = site.agents[0].ask("restore", f"www:{site.name}", "--before", before, "--yes")
    other.ask("resume", "www")
    site.cluster.settle()
    assert "web1 is away or paused" in done.stderr and site.state()["d"][2][0] == "0o40700"


def test_a_renamed_file_stays_if_its_old_name_cannot_come_back(site):
    before = site.run("echo $PWD > a")
    site.run("mv a b")
    site.run("echo more >> b")
    site.lose_versions("")
    assert "may be the new name of" in site.restore(before, code=1).stderr and "b" in site.state()


def test_a_host_that_was_paused_deletes_nothing_that_existed(site):
    site.flush(0)
    site.agents[2].ask("pause", "www")
    (site.agents[0].tree / site.name / "upload").write_text("upload")
    assert wait((site.agents[1].tree / site.name / "upload").exists)
    before = f"@{time.time() + 0.01:.3f}"
    site.agents[2].ask("resume", "www")
    site.cluster.settle()
    site.run("touch bad")
    assert "count from when web" in site.restore(before, host=2).stderr
    assert site.state().keys() == {".", "upload"}


@pytest.mark.extended
def test_a_mass_deletion_that_waits_is_named(place):
    with Cluster(2, place, more=MORE) as cluster:
        cluster.start()
        cluster.settle()
        site = Site(cluster, "site")
        before, good = site.run("for n in $(seq 1200); do echo $n > $n; done"), site.state()
        subprocess.run("rm *; echo bad > new", shell=True, cwd=site.agents[0].tree / "site", check=True)
        done = site.agents[0].ask("restore", "www:site", "--before", before, "--yes")
        assert done.returncode == 1 and "`l2sync restore www` restores the files" in done.stderr
        assert site.agents[0].ask("restore", "www").returncode == 0
        site.restore(before)
        assert site.state() == good


def test_a_file_that_is_being_written_stays(site):
    before = site.run("echo $PWD f > f; echo $PWD g > g")
    site.run("echo 2 > f; echo 2 > g")
    with open(site.agents[0].tree / site.name / "f", "a") as file:
        done = site.agents[0].ask("restore", f"www:{site.name}", "--before", before, "--yes")
        file.write("more")
    site.flush(0)
    assert done.returncode == 1 and "1 replaced; 1 path cannot" in done.stdout and site.state()["f"][0] == b"2\nmore"


@pytest.mark.parametrize("host", [0, 1])
def test_a_deleted_directory_comes_back_with_what_its_deletion_took(site, host):
    site.run("mkdir -p d/empty; echo $PWD 1 > d/old; echo $PWD 2 > d/f")
    site.run("rm d/old; sleep 1.5")
    good = site.state()
    site.run("rm -r d")
    done = site.agents[host].ask("restore", f"www:{site.name}/d")
    site.flush(host)
    assert done.returncode == 0 and site.state() == good, done.stderr


def test_versions_of_other_hosts_are_listed_and_restored(site):
    for text in "123":
        site.run(f"echo $PWD {text} | tee f > g")
    a = site.agents[0]
    first, _ = json.loads(a.ask("versions", f"www:{site.name}/f", "--json").stdout)
    assert first["hosts"] == ["web1", "web2"] and "web1" in a.ask("versions", f"www:{site.name}").stdout
    assert a.ask("restore", f"www:{site.name}/f", "--version", first["id"]).returncode == 0
    assert a.ask("restore", f"www:{site.name}/g").returncode == 0
    site.flush(0)
    assert [site.state()[name][0][-2:] for name in "fg"] == [b"1\n", b"2\n"]
    site.run("echo $PWD 4 > g")
    site.run("rm g")
    assert a.ask("restore", f"www:{site.name}/g").returncode == 0
    assert (a.tree / site.name / "g").read_text().endswith("4\n"), "not the older one that is kept here"


def test_the_time_of_a_deployment_in_the_log_restores_what_was_before_it(site):
    site.run("for n in a b c; do echo $PWD $n > $n; done")
    good = site.state()
    site.run("echo 2 > a; rm b; echo 3 > d")
    for agent in site.agents:
        last = json.loads(agent.ask("log", f"www:{site.name}", "-d", "--json").stdout.splitlines()[-1])
        assert last["counts"] == {"added": 1, "changed": 1, "deleted": 1, "moved": 0}
    site.restore(f"@{last['first_ms'] / 1000}", host=2)
    assert site.state() == good


def test_excluded_paths_stay_and_the_preview_shows_how_the_time_was_read(site):
    before = site.run("echo $PWD > page; mkdir uploads")
    site.run("echo bad > page; mkdir -p new/files; touch uploads/order new/files/a new/b x.log; chmod 700 uploads")
    full = site.agents[0].tree / site.name / "new/files"
    patterns = "--exclude", "/uploads/", "--exclude", str(full), "--exclude", "*.log", "--exclude", "uplods"
    done = site.restore(before, "--yes", *patterns)
    assert site.state().keys() == {".", "page", "uploads", "uploads/order", "new", "new/files", "new/files/a", "x.log"}
    assert site.state()["page"][0] != b"bad\n" and site.state()["uploads"][2][0] == "0o40700"
    assert "--exclude uplods matches nothing" in done.stderr and "--exclude *.log" not in done.stderr
    assert re.search(r"to \d{4}-\d\d-\d\d [\d:]{8} \S+ \(\d+ ?s ago\)", done.stdout)
    assert "matches no path" in site.restore(before, "--yes", "--exclude", "", code=64).stderr


def test_bad_arguments_change_nothing(site):
    now, where = site.run("echo 1 > f"), f"www:{site.name}"
    for words, code, text in [
        ([where, "--before", "soon"], 64, "is not a time"),
        ([where, "--before", "2200-01-01"], 1, "in the future"),
        ([where, "--before", "2020-01-01"], 1, "its history begins at"),
        ([where + "x", "--before", now], 1, "no synced path"),
        (["/nowhere", "--before", now], 64, "none of the trees"),
        ([where, "--before", now, "--version", "1"], 64, "one of them"),
        ([where, "--before", now, "--log-of", "nope"], 1, "nope: no host with that name"),
        (["5kq0c7ne"], 64, "l2sync undo 5kq0c7ne"),
        ([where, "--dry-run"], 64, "need --before"),
    ]:
        done = site.agents[0].ask("restore", *words, "--yes")
        assert done.returncode == code and text in done.stderr, done.stderr
    assert site.state().keys() == {".", "f"}


@pytest.mark.parametrize("how", [signal.SIGTERM, pytest.param(signal.SIGKILL, marks=pytest.mark.extended)])
def test_a_host_that_was_away_restores_what_it_never_had(site, how):
    site.run("echo $PWD 1 > f")
    site.agents[2].end(how)
    before, good = site.run("echo $PWD 2 > f"), site.state()
    site.run("echo 3 > f; touch g")
    assert "web2 are not known" in site.agents[0].ask("versions").stderr
    site.agents[2].start()
    site.cluster.settle()
    site.restore(before, host=2)
    assert site.state() == good


@pytest.mark.extended
def test_a_restore_whose_agent_is_killed_is_finished_by_the_same_line(site):
    before, good = site.run("for n in $(seq 3000); do echo $PWD $n > $n; done"), site.state()
    site.run("for n in $(seq 3000); do echo bad $n > $n; done")
    agent = site.agents[0]
    words = "restore", f"www:{site.name}", "--before", before, "--yes", "--socket", str(agent.socket)
    with subprocess.Popen(agent.command(*words), stdout=subprocess.DEVNULL):
        assert wait(lambda: "bad" not in (agent.tree / site.name / "1").read_text())
        agent.end(signal.SIGKILL)
    agent.start()
    assert wait(lambda: "a restore was interrupted" in agent.ask("status").stdout)
    status = json.loads(agent.ask("status", "--json").stdout)
    (text,) = (problem["text"] for problem in status["problems"] if problem["code"] == "restore")
    assert not status["in_sync"] and agent.ask("status", "--check").returncode == 2
    site.flush(0)
    assert agent.ask(*shlex.split(text.split("`")[1])[1:], "--yes").returncode == 0
    site.flush(0)
    assert site.state() == good and wait(lambda: agent.ask("status", "--check").returncode == 0)


def test_an_agent_of_the_last_release_takes_a_restore_and_is_named(place):
    with Cluster(2, place, more=MORE) as cluster:
        cluster.agents[1].code = unpack("dc18690b", place / "earlier")
        cluster.start()
        cluster.settle()
        site = Site(cluster, "site")
        before = site.run("echo 1 > ours; echo 2 > theirs")
        site.run("echo 3 > ours")
        site.run("echo 4 > theirs; echo 5 > new", host=1)
        hint = "the versions on web1 are not known: it runs 0.2.0 or earlier"
        assert hint in site.restore(before, code=1).stderr
        assert {path: one[0] for path, one in site.state().items()} == {".": None, "ours": b"3\n", "theirs": b"2\n"}
        assert all(hint in cluster.agents[0].ask(name, "www:site/ours").stderr for name in ("versions", "restore"))


def random_script(rng):
    def path():
        return "/".join(rng.choices("abc", k=rng.randint(1, 3)))

    forms = "mkdir -p {0}", "echo {2} > {0}", "echo {2} > {0}", "rm -rf {0}", "mv -T {0} {1}", "ln -fT {0} {1}"
    forms += "ln -sfT /nowhere/{2} {0}", "chmod 750 {0}", "chmod 755 {0}", "touch -h {0}", "echo {2} > t; mv -T t {0}"
    lines = (rng.choice(forms).format(path(), path(), rng.random()) for _ in range(25))
    return "set +e; exec 2> /dev/null\n" + "\n".join(lines) + "\ntrue"


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(12))
def test_each_earlier_state_is_restored_on_any_host(site, seed):
    rng = random.Random(seed)
    site.flush(0)
    site.agents[0].ask("approve", "www", "--for", "1h")
    states = [(site.run(random_script(rng), rng.randrange(3)), site.state()) for _ in range(6)]
    for before, state in rng.sample(states, len(states)):
        site.restore(before, host=rng.randrange(3))
        assert site.state() == state
