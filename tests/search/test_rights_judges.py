"""The judges of rights on made-up histories, and the ACL operations against setfacl(1)."""

import shutil
import subprocess
from collections import Counter
from types import SimpleNamespace

import pytest

from tests.search import acls
from tests.search.disk import State
from tests.search.permissions import admitted, is_withheld
from tests.search.record import Record
from tests.search.releases import Release
from tests.search.rights_judges import Access, Given, Merge, could_read
from tests.search.scenario import Scenario

FILE = State("file", "x/300", 0o640, 0, 1001, 5)
EDITED = FILE._replace(content="y/600", mtime_ns=6)
DIRECTORY = State("dir", "", 0o750, 0, 1001, 0)


def with_entry(state, user, bits=4):
    owner, group, other = acls.of_mode(state.mode)
    return state._replace(acl=(owner, (f"u:{user}", bits), group, ("m:", group[1]), other))


def faults_of(judge, changes, result):
    """Each host's user changes FILE in place, and then each agent puts ``result`` there. None is a deletion."""
    record, faults = Record(2), []
    disk = SimpleNamespace(changed_while_staged=set())
    hosts = [SimpleNamespace(number=n, name=f"h{n}", disk=disk, ran=lambda *_: False) for n in range(2)]
    for host in hosts:
        host.release, host.joining, host.in_doubt = Release.CURRENT, False, False
        vars(host).update(excludes=lambda _: False, has_excluded=lambda _: False)
    counters = {name: Counter() for name in ("exempt", "excused", "judged")}
    world = SimpleNamespace(record=record, hosts=hosts, scenario=Scenario(0), began=0, now=3, troubles=[], **counters)
    world.fail, world.merged_by_0_2_0 = lambda _, fault: faults.append(fault), set()
    record.user_changed(0, 1, {"f": FILE}, set(), set())
    record.agent_changed(1, {"f": FILE})
    for number, state in enumerate(changes):
        record.user_changed(number, 2, {"f": state} if state else {}, set(), set(), {"f"} if state else ())
    for host in hosts:
        judge(world).agent_changed(host, *record.agent_changed(host.number, {"f": result} if result else {}))
    judge(world).converged()
    return faults


@pytest.mark.parametrize("judge", [Given, Access])
def test_a_file_may_not_be_private_between_two_states_that_admit_its_group(judge):
    assert not faults_of(judge, [with_entry(FILE, 1002)], with_entry(FILE, 1002))
    assert faults_of(judge, [with_entry(FILE, 1002)], FILE._replace(mode=0o600))


@pytest.mark.parametrize(
    ("changes", "right", "wrong"),
    [
        ([EDITED, FILE._replace(uid=1002)], EDITED._replace(uid=1002), EDITED),
        ([EDITED, FILE._replace(mode=0o644)], EDITED._replace(mode=0o644), FILE._replace(mode=0o644)),
        ([FILE._replace(gid=0), FILE._replace(mode=0o660)], FILE._replace(gid=0, mode=0o660), FILE._replace(gid=0)),
        ([FILE._replace(mode=0o644), FILE._replace(mode=0o660)], FILE._replace(mode=0o664), FILE),
        ([FILE._replace(mode=0o600), with_entry(FILE, 1002)], FILE._replace(mode=0o600), with_entry(FILE, 1002)),
        ([None, FILE._replace(mode=0o644)], None, FILE._replace(mode=0o644)),
    ],
)
def test_concurrent_changes_both_take_effect(changes, right, wrong):
    assert not any(faults_of(judge, changes, right) for judge in (Given, Access, Merge))
    assert faults_of(Merge, changes, wrong)


@pytest.mark.parametrize(("is_seen", "is_readable"), [(False, True), (True, False)])
def test_a_write_into_a_directory_that_is_opened_and_closed_is_readable_only_if_concurrent(is_seen, is_readable):
    record, public = Record(2), FILE._replace(mode=0o644)
    for time, mode in enumerate((0o750, 0o755, 0o750)):
        record.user_changed(0, time, {"": DIRECTORY._replace(mode=mode)}, set(), set(), {""})
        if is_seen or not time:
            record.agent_changed(1, record.disks[0].view)
    record.user_changed(1, 3, {"": DIRECTORY, "f": public}, set(), set())
    assert could_read(record, 1002, "f", public) == is_readable


def test_a_grant_is_not_lost_while_the_revoking_side_keeps_its_own():
    changes = [FILE._replace(mode=0o602), FILE._replace(mode=0o644)]
    assert not faults_of(Merge, changes, FILE._replace(mode=0o600))
    assert faults_of(Merge, changes, FILE._replace(mode=0o602))


@pytest.mark.parametrize(("mode", "gid", "is_right"), [(0o640, 1001, True), (0o600, 0, False), (0o640, 0, False)])
def test_a_file_keeps_the_readers_that_its_closed_directory_admitted(mode, gid, is_right):
    before = FILE._replace(mode=0o644, gid=0)
    assert is_withheld(before, before._replace(mode=mode, gid=gid), DIRECTORY) == is_right


def test_a_named_entry_goes_before_the_group_and_others():
    assert admitted(with_entry(FILE._replace(mode=0o644), 1001, bits=0)) == {1002, 1003, 1004}


@pytest.mark.system
@pytest.mark.skipif(shutil.which("setfacl") is None, reason="left out: setfacl")
@pytest.mark.parametrize("last", ["-m g:0:rwX", "-m u:0:-", "-x u:0", "-x u:0,d:u:0", "-b", "-k"])
@pytest.mark.parametrize("is_directory", [False, True])
def test_an_acl_operation_does_what_setfacl_does(last, is_directory, tmp_path):
    places = ours, theirs = tmp_path / "ours", tmp_path / "theirs"
    for place in places:
        place.mkdir(0o750) if is_directory else place.touch(0o640)
    for options in ("-m u:0:rX,d:u:0:rX", last):
        acls.setfacl(ours, options)
        subprocess.run(["setfacl", "-R", *options.split(), theirs], check=True)
        found = {(one.stat().st_mode, acls.read(one, acls.ACCESS), acls.read(one, acls.DEFAULT)) for one in places}
        assert len(found) == 1
