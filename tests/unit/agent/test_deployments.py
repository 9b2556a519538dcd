"""How the changes in a real index's undo log are grouped into deployments."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from l2sync.agent.history.deployments import DeploymentLog
from l2sync.agent.history.grouping import grouped
from l2sync.agent.history.past import entry_of
from l2sync.modtree import Kind, Observation, to_entry
from l2sync.modtree.entry import MOVED
from l2sync.store.index import deployment_marks
from l2sync.store.index.deployment_marks import Mark
from l2sync.store.index.undo_log import ABSENT, MIN_AGE_MS

from .test_undo_log import History

WEB, CI, REPLICA = 33, 1000, 5 << 36
HOUR = 3_600_000


class Log(History):
    """Changes are words: `f`, `d/`, `link>target`, `-deleted`, `~moved away`."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.counter = 0
        self.now += 1000 * HOUR

    def write(self, words, uid=0, pause=100, host="web1", age=0, mode=0o755, replica=REPLICA, same=False):
        """``age``: of the files' modification times (ms). ``same``: only the owner changes."""
        self.now += pause
        entries = []
        for word in words.split():
            name, _, target = word.lstrip("-~").rstrip("/").partition(">")
            path, old = name.strip(".").encode(), self.index.entry(name.strip(".").encode())
            kind = Kind.LINK if target else Kind.DIR if word.endswith("/") else Kind.FILE
            seen = Observation(path, kind, mode, uid, mtime_ns=(self.now - age) * 10**6, target=target.encode())
            if word[0] in "-~":
                seen = Observation(path, Kind.TOMBSTONE, size=MOVED * (word[0] == "~"))
            elif same:
                seen = replace(old, uid=uid)
            elif name.endswith("log"):
                size = 1 + (old.size if old else 0)
                seen = replace(seen, size=size, chunks=bytes(32) + size.to_bytes(4))
            self.counter += 1
            entries.append((to_entry(seen, old, replica, self.counter, host), b""))
        self.index.put(entries)

    def mark(self, kind, **facts):
        mark = Mark(f"{kind}{self.counter}", "web1", kind, self.now, REPLICA >> 36, self.counter, **facts)
        self.index.undo_log.put_mark(mark)
        return mark

    def end(self, mark):
        self.index.undo_log.put_mark(replace(mark, last=self.counter))

    def flush(self):
        self.end(self.mark("flush"))

    def read(self, function):
        with self.index.undo_log.snapshot() as snapshot:
            return function(DeploymentLog(snapshot, "www", str))

    def latest(self, top=b"", since=0, limit=1000, each=1000):
        return self.read(lambda log: log.latest(None, top, since, limit, each))[::-1]

    def past(self, name):
        return self.read(lambda log: (work := log.find(name, None, False)) and log.past(work))

    def groups(self):
        """The paths of each deployment after the set-up."""
        found = self.latest(since=self.began + 1)
        return sorted(b" ".join(sorted(self.past(deployment.id).results)).decode() for deployment in found)


@pytest.fixture
def log(tmp_path, monkeypatch):
    made = Log(tmp_path / "index.db", monkeypatch)
    made.write("./ releases/ releases/1/ releases/1/a current>releases/1 access.log")
    made.write("uploads/ uploads/avatar uploads/app.log site/ site/a site/lib/ site/lib/b site/up/", WEB)
    made.flush()
    made.began = made.now
    yield made
    made.index.close()


def test_hosts_users_and_logs_are_apart_and_pauses_do_not_cut(log):
    for number in range(3):
        log.write(f"page{number} tmp{number}", pause=20_000)
        log.write(f"uploads/{number} uploads/app.log", WEB)
        log.write(f"-tmp{number} access.log")
        log.write(f"other{number}", host="web2")
    expected = "access.log", "other0 other1 other2", "page0 page1 page2", "uploads/0 uploads/1 uploads/2"
    assert log.groups() == [*expected, "uploads/app.log"]


def test_what_0_3_0_has_logged_is_cut_at_short_pauses_as_it_was_listed(log):
    for words, pause in ("a", 100_000), ("b", 1000), ("uploads/c", 3000), ("-a", 3000):
        log.write(words, pause=pause)

    def without_heads(row):
        record = replace(row.record(), heads=bytearray())
        return SimpleNamespace(number=row.number, at_ms=row.at_ms, record=lambda: record)

    with log.index.undo_log.snapshot() as snapshot:
        found = [sorted(work.changes) for work in grouped(map(without_heads, snapshot.rows_since(0)), [])]
    assert found[1:] == [[b"a", b"b"], [b"uploads/c"], [b"a"]]


@pytest.mark.parametrize(
    ("words", "pause", "count"),
    [("b", 50_000, 1), ("b", 70_000, 2), ("a", 1000, 1), ("b a", 3000, 2), ("-a", 3000, 2), ("~a b", 3000, 1)],
)
def test_a_pause_ends_a_deployment_if_it_is_long_or_its_work_is_discarded(log, words, pause, count):
    log.write("a")
    log.write(words, pause=pause)
    assert len(log.groups()) == count


def test_a_flush_ends_one_and_a_later_chown_belongs_to_it(log):
    log.write("a")
    log.write("a", WEB, pause=5000, same=True)
    log.flush()
    log.write("b")
    assert log.groups() == ["a", "b"]


def test_a_slow_copy_by_root_under_the_web_servers_name_is_one_without_the_uploads(log):
    log.write("releases/2/", WEB, age=HOUR)
    for number in range(4):
        log.write(f"releases/2/{number}", WEB, age=HOUR, pause=40_000)
        log.write(f"uploads/{number}", WEB)
    log.write("current>releases/2")
    log.write("uploads/avatar", WEB, pause=5000)
    release = "current releases/2 releases/2/0 releases/2/1 releases/2/2 releases/2/3"
    assert log.groups() == [release, "uploads/0 uploads/1 uploads/2 uploads/3 uploads/avatar"]


def test_such_a_copy_without_any_pause_is_one_too(log):
    log.write("releases/2/", WEB, age=HOUR)
    for number in range(90):
        log.write(f"releases/2/{number}", WEB, age=HOUR, pause=1000)
    log.write("current>releases/2")
    assert len(log.groups()) == 1


def test_a_new_directory_goes_with_the_link_that_root_points_to_it(log):
    log.write("site/2/ site/2/a site/up/order", WEB)
    log.write("site/current>2", pause=9000)
    assert log.groups() == ["site/2 site/2/a site/current", "site/up/order"]


def test_a_deletion_goes_with_its_directory_but_not_the_upload_before_it(log):
    log.write("uploads/order", WEB)
    log.write("-uploads/order -uploads/avatar -uploads/app.log", pause=9000)
    log.write("-uploads")
    assert log.groups() == ["uploads uploads/app.log uploads/avatar uploads/order", "uploads/order"]


def test_a_busy_user_does_not_prolong_the_deployment_that_has_made_his_directory(log):
    log.write("cache/", WEB)
    for number in range(30):
        log.write(f"cache/{number} uploads/avatar", WEB, pause=1000)
    assert {"cache/5", "cache/29"}.isdisjoint(next(group for group in log.groups() if "cache " in group).split())


def test_a_lock_has_all_of_root_and_of_the_owner_but_for_uploads(log):
    lock = log.mark("lock", paths=(b"site",), owners=(WEB,), label="release")
    log.write("site/a site/new site/up/order uploads/avatar", WEB)
    log.write("page", pause=HOUR)
    log.flush()
    log.write("page access.log", pause=5 * HOUR)
    assert [(found.label, found.unfinished) for found in log.latest() if found.kind == "lock"] == [("release", True)]
    log.end(lock)
    log.write("later")
    assert log.groups() == ["access.log", "later", "page site/a site/new", "site/up/order uploads/avatar"]


def test_a_command_that_runs_as_the_owner_has_its_new_files_too(log):
    log.write("app/ app/new/", CI)
    log.began = log.now
    lock = log.mark("lock", paths=(b"app", b"uploads"), owners=(CI,))
    log.write("app/new/a", CI)
    log.write("uploads/order", WEB)
    log.end(lock)
    found = [(deployment.kind, deployment.user, deployment.paths) for deployment in log.latest(since=log.began + 1)]
    assert found == [("lock", "root", (b"app/new/a",)), ("changes", str(WEB), (b"uploads/order",))]


@pytest.mark.parametrize("command", ["site/a", ""])
def test_a_lock_without_a_change_of_roots_has_no_uploads_either(log, command):
    lock = log.mark("lock", paths=(b"site",), owners=(WEB,))
    log.write(f"{command} site/uploads/order uploads/elsewhere", WEB)
    log.end(lock)
    assert log.groups() == [*command.split(), "site/uploads/order uploads/elsewhere"]
    assert [found.kind for found in log.latest()].count("lock") == bool(command)


def test_an_overwritten_upload_is_no_part_of_what_root_does_in_that_users_name(log):
    log.write("releases/2/ releases/2/a uploads/avatar uploads/order", WEB)
    assert log.groups() == ["releases/2 releases/2/a", "uploads/avatar uploads/order"]


def test_a_release_goes_with_its_link_and_not_with_the_one_before(log):
    for number in (2, 3):
        log.write(f"releases/{number}/ releases/{number}/a", pause=6000)
        log.write(f"current>releases/{number}", pause=4000)
    log.write("current>releases/3", pause=4000)
    assert log.groups() == ["current", "current releases/2 releases/2/a", "current releases/3 releases/3/a"]


def test_two_locks_at_once_keep_their_paths(log):
    first = log.mark("lock", paths=(b"a",))
    log.write("a")
    second = log.mark("lock", paths=(b"b",))
    log.write("b a")
    log.end(first)
    log.end(second)
    assert log.groups() == ["a", "b"]


def test_a_restore_has_only_its_own_writes_whoever_owns_them(log):
    undo = log.mark("undo", replicas=(REPLICA + 1,), undoes="x")
    log.write("site/a", WEB, replica=REPLICA + 1)
    log.write("meanwhile")
    log.write("page", replica=REPLICA + 1, pause=HOUR)
    log.end(undo)
    assert log.groups() == ["meanwhile", "page site/a"]


def test_the_past_has_each_path_before_and_after_the_deployment(log):
    log.write("releases/1/a new")
    after = log.now
    log.flush()
    log.write("releases/1/a releases/1/", mode=0o700)
    past = log.past(log.latest()[-2].id)
    assert past.images[b"new"] == ABSENT and entry_of(past.images[b"releases/1"]).mode == 0o755
    assert {entry_of(image).mtime_ns for image in past.results.values()} == {after * 10**6}


def test_ids_stay_while_work_goes_on_and_however_much_of_the_log_is_read(log):
    seen = {}
    for number in range(240):
        log.write(f"uploads/{number}", WEB, pause=55_000)
        if number % 40 == 0:
            log.write(f"page{number}")
            seen |= {found.id: found.first_ms for found in log.latest(limit=2)}
    log.write("last", pause=HOUR // 2)
    seen |= {found.id: found.first_ms for found in log.latest(limit=2)}
    everything = {found.id: found.first_ms for found in log.latest()}
    assert seen.items() <= everything.items() and all(map(log.past, everything))
    assert 2 < sum(found.user == str(WEB) for found in log.latest()) < 7, "a user who never pauses is cut by the hour"
    assert [found.user for found in log.latest(each=1)] == [str(WEB), "root"]


def test_roots_logs_do_not_hide_his_releases(log):
    log.write("page")
    for _ in range(5):
        log.write("access.log", pause=120_000)
    assert [(found.kind, found.paths) for found in log.latest(each=1)][-2:] == [
        ("changes", (b"page",)),
        ("logs", (b"access.log",)),
    ]


def test_a_path_limits_the_counts_but_not_the_deployment(log):
    log.write("d/ d/a e")
    (found,) = log.latest(b"d/a")
    assert (found.id, found.counts["added"], found.total) == (log.latest()[-1].id, 1, 3)


def test_a_lock_of_which_a_part_has_expired_is_unknown(log):
    lock = log.mark("lock", paths=(b"",))
    log.write("a")
    log.write("b", pause=HOUR)
    log.end(lock)
    assert log.past(lock.id)
    log.now += MIN_AGE_MS - 1000
    log.index.undo_log.trim(0)
    assert log.past(lock.id) is None


def test_marks_are_bounded_and_a_damaged_one_is_skipped(log, monkeypatch):
    monkeypatch.setattr(deployment_marks, "MAX_MARKS", 8)
    for number in range(9):
        log.write(f"f{number}")
        log.flush()
    log.end(log.mark("lock"))
    log.index.execute("UPDATE deployment_mark SET record=x'00' WHERE number=(SELECT max(number) FROM deployment_mark)")
    with log.index.undo_log.snapshot() as snapshot:
        assert 0 < len(snapshot.marks()) < 4
