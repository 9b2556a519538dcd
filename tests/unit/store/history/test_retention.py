"""Which kept versions go first."""

from __future__ import annotations

from itertools import pairwise
from random import Random

from l2sync.base.time_units import SECOND
from l2sync.modtree import Kind
from l2sync.store.history.kept import Kept
from l2sync.store.history.retention import Retention


def version(path, second, cost=1, kind=Kind.FILE):
    return Kept(path, b"%d" % second, kind, cost, 0, second * SECOND, cost)


def survivors(versions, limit):
    retention, left = Retention([]), set()
    for new in versions:
        retention.add(new)
        left.add(new)
        while retention.cost > limit:
            for kept in retention.expendable(new.kept_ns) or [retention.oldest]:
                retention.remove(kept)
                left.remove(kept)
        assert retention.cost == sum(one.cost for one in left)
    return sorted(left, key=lambda one: one.kept_ns)


def test_a_busy_file_thins_its_own_versions_and_they_get_sparser_with_age():
    others = [version(b"deleted", 0), version(b"edited", 1), version(b"edited", 2)]
    left = survivors([*others, *(version(b"log", second, 20) for second in range(3, 2000))], 1000)
    assert left[:3] == others
    times = [one.kept_ns // SECOND for one in left[3:]]
    gaps = [later - earlier for earlier, later in pairwise(times)]
    assert (times[0], times[-1]) == (3, 1999) and gaps[-1] == 1 and 20 < gaps[0] < 1000


def test_the_conflict_copies_of_one_path_are_one_series():
    copies = [version(b"app.conflict-web1-20260101-000000-%08x.log" % n, n, 20) for n in range(2, 200)]
    left = survivors([version(b"deleted", 0), version(b"app.log", 1, 20), *copies], 100)
    assert [one.path for one in left[:2]] == [b"deleted", b"app.log"] and left[-1] == copies[-1]


def test_a_directory_keeps_its_last_two_deletions_as_long_as_any_older_version():
    deletions = [version(b"d", second, kind=Kind.DIR) for second in range(1, 50)]
    assert survivors([version(b"d/f", 0), *deletions], 3) == [version(b"d/f", 0), *deletions[-2:]]
    assert survivors([version(b"d/f", 0), *deletions], 2) == deletions[-2:]


def test_no_last_version_goes_while_there_is_an_earlier_one():
    rng, retention, left = Random(1), Retention([]), []
    for second in range(3000):
        left.append(version(b"%d" % int(rng.expovariate(0.1)), second, rng.randrange(1, 30)))
        retention.add(left[-1])
        while retention.cost > 600:
            last = set({one.path: one for one in left}.values())
            assert retention.earlier_cost == sum(one.cost for one in left if one not in last)
            going = retention.expendable(second * SECOND)
            assert last.isdisjoint(going) and bool(going) == (len(last) < len(left))
            for kept in going or [retention.oldest]:
                retention.remove(kept)
                left.remove(kept)
