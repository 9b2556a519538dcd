"""Properties of the merge of rights, over random histories of one path on three hosts, some of which run 0.3.0."""

from __future__ import annotations

import importlib
import re
import sys
import tarfile
from itertools import combinations, permutations
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from l2sync.modtree import Kind, merge, pack_entry, unpack_entry
from l2sync.modtree.access import Access
from l2sync.modtree.acl import ACCESS_ACL, with_mode
from l2sync.modtree.rights_version import CAPABILITY

from .histories import changed, created, deleted, replaced, resolved, touched
from .kernel_access import GROUPS, PEOPLE, USERS, granted, permissions

pytestmark = pytest.mark.slow
many = settings(max_examples=200, deadline=None)
HOSTS = (1, 2, 3)
SET_ID = 0o6000
MAX_ROUNDS = 6
ARCHIVE = Path(__file__).parents[2] / "integration/released/d030b3c9.tar.xz"

modes = st.sampled_from([0o600, 0o640, 0o644, 0o664, 0o705, 0o750, 0o755, 0o4755, 0o2750])
users, groups = st.sampled_from((0, *USERS)), st.sampled_from(GROUPS)
actions = st.one_of(
    st.tuples(st.just("chmod"), modes),
    st.tuples(st.just("chown"), users),
    st.tuples(st.just("chgrp"), groups),
    st.tuples(st.just("setfacl"), permissions(has_acl=True)),
    st.tuples(st.sampled_from(["edit", "touch", "delete", "setcap"]), st.none()),
    st.tuples(st.just("replace"), st.tuples(modes, users, groups)),
    st.tuples(st.just("fetch"), st.sampled_from(HOSTS)),
    st.tuples(st.just("fetch"), st.sampled_from(HOSTS)),
)
scripts = st.lists(st.tuples(st.sampled_from(HOSTS), actions), min_size=2, max_size=10)
kinds = st.sampled_from([Kind.FILE, Kind.DIR])


class History:
    """Three hosts' versions of a path after a script. ``merges``: by host, another merge than that of this release."""

    def __init__(self, script, kind=Kind.FILE, merges=None):
        self.kind, self.merges = kind, merges or {}
        base = created(kind=kind, gid=GROUPS[0])
        self.versions = dict.fromkeys(HOSTS, base)
        self.written = [base]
        self.given_up = set()
        """The contents that a user had before him when he overwrote or deleted them."""
        self.copies = set()
        for host, (action, argument) in script:
            if action == "fetch":
                self.fetch(host, argument)
            else:
                self._act(host, action, argument)

    def _act(self, host, action, argument):
        old = self.versions[host]
        if old.deleted and action != "replace":
            return
        data = b"%d" % len(self.written) if self.kind is Kind.FILE else None
        xattrs = dict(old.xattrs)
        unprivileged = {"mode": old.mode & ~SET_ID, "xattrs": tuple(one for one in old.xattrs if one[0] != CAPABILITY)}
        match action:
            case "chmod":
                xattrs |= {ACCESS_ACL: with_mode(xattrs[ACCESS_ACL], argument)} if ACCESS_ACL in xattrs else {}
                new = changed(old, host, mode=argument, xattrs=tuple(sorted(xattrs.items())))
            case "chown" | "chgrp":
                new = changed(old, host, **unprivileged, **{"uid" if action == "chown" else "gid": argument})
            case "setfacl":
                xattrs[ACCESS_ACL] = argument.acl
                new = changed(old, host, mode=argument.mode, xattrs=tuple(sorted(xattrs.items())))
            case "setcap" if data:
                new = changed(old, host, xattrs=tuple(sorted((xattrs | {CAPABILITY: b"x"}).items())))
            case "edit" if data:
                new = changed(old, host, data, **unprivileged)
            case "delete":
                new = deleted(old, host)
            case "replace":
                mode, uid, gid = argument
                new = replaced(old, host, data, kind=self.kind, mode=mode, uid=uid, gid=gid, xattrs=())
            case _:
                new = touched(old, host)
        if new.look() == old.look():
            return
        if not old.deleted and not old.same_content(new):
            self.given_up.add(old.content)
        self.versions[host] = new
        self.written.append(new)

    def fetch(self, host, source):
        self.versions[host], copies = self.merges.get(host, merge)(self.versions[host], self.versions[source])
        self.copies.update(copies)

    def converge(self, order):
        """Let the hosts fetch from each other in this order, round after round. Returns the common version."""
        for _ in range(MAX_ROUNDS):
            for host, source in order:
                self.fetch(host, source)
            if len(set(self.versions.values())) == 1:
                return self.versions[HOSTS[0]]
        pytest.fail(f"the versions don't converge: {self.versions}")


orders = st.permutations(list(permutations(HOSTS, 2)))


@many
@given(scripts, kinds)
def test_a_merge_is_commutative_and_final(script, kind):
    for one, other in combinations(History(script, kind).versions.values(), 2):
        result = resolved(one, other).winner
        assert resolved(result, one) == resolved(result, other) == (result, ())


@many
@given(scripts, kinds, orders)
def test_repeated_merges_end_equal_with_owners_that_a_user_gave(script, kind, order):
    history = History(script, kind)
    result = history.converge(order)
    assert result.uid in {one.uid for one in history.written} and result.gid in {one.gid for one in history.written}


@many
@given(scripts, orders)
def test_no_content_is_dropped_that_no_user_has_given_up(script, order):
    history = History(script)
    kept = {one.content for one in (history.converge(order), *history.copies) if not one.deleted}
    assert {one.content for one in history.written if not one.deleted} <= kept | history.given_up


@many
@given(scripts, orders)
def test_privileges_are_only_on_the_content_and_owners_that_a_user_gave_them_to(script, order):
    history = History(script)
    for file in (history.converge(order), *history.copies):
        same = [one for one in history.written if one.same_content(file) and (one.uid, one.gid) == (file.uid, file.gid)]
        for bit in () if file.deleted else (0o4000, 0o2000):
            assert not file.mode & bit or any(one.mode & bit for one in same)
        assert CAPABILITY not in dict(file.xattrs) or any(CAPABILITY in dict(one.xattrs) for one in same)


@many
@given(permissions(), permissions(USERS[0], GROUPS[1]), st.booleans(), st.booleans(), st.booleans())
def test_a_user_who_replaces_a_file_gains_nothing_from_a_concurrent_edit(before, his, wins, keeps_content, chmods):
    base = created(mode=before.mode, gid=before.gid, xattrs=before.xattrs)
    fields = {"mode": his.mode, "uid": his.uid, "gid": his.gid, "xattrs": his.xattrs}
    own = replaced(base, 3 if wins else 1, None if keeps_content else b"own", **fields)
    own = changed(own, 3 if wins else 1, mode=0o666, xattrs=()) if chmods else own
    edit = changed(base, 2, b"secret")
    result, copies = resolved(own, edit)
    (secret,) = (file for file in (result, *copies) if file.same_content(edit))
    assert (secret.uid, secret.gid) == (edit.uid, edit.gid)
    assert not any(granted(Access.of(secret), *who) & ~granted(before, *who) for who in PEOPLE)


@many
@given(permissions(), permissions(), permissions())
def test_two_changes_of_permissions_keep_out_whoever_either_has_shut_out(before, first, second):
    base = created(mode=before.mode, gid=before.gid, xattrs=before.xattrs)
    versions = (changed(base, host, mode=new.mode, xattrs=new.xattrs) for host, new in ((1, first), (2, second)))
    result = Access.of(resolved(*versions).winner)
    for who in PEOPLE:
        revoked = granted(before, *who) & ~(granted(first, *who) & granted(second, *who))
        assert not granted(result, *who) & revoked


@pytest.fixture(scope="module")
def released_merge(tmp_path_factory):
    """The merge of 0.3.0, for entries of this release."""
    name, directory = "l2sync_0_3_0", tmp_path_factory.mktemp("released")
    with tarfile.open(ARCHIVE) as archive:
        for member in (one for one in archive if one.name.endswith(".py")):
            path = directory / member.name.replace("l2sync", name, 1)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(
                re.sub(rb"\b(from|import) l2sync\b", rb"\1 " + name.encode(), archive.extractfile(member).read())
            )
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(directory)
        modtree = importlib.import_module(f"{name}.modtree")

    def released(mine, theirs):
        result, copies = modtree.merge(*(modtree.unpack_entry(pack_entry(one))[0] for one in (mine, theirs)))
        result, *copies = (unpack_entry(modtree.pack_entry(one))[0] for one in (result, *copies))
        return result, copies

    yield released
    for module in [module for module in sys.modules if module.partition(".")[0] == name]:
        del sys.modules[module]


@many
@given(script=scripts, kind=kinds, order=orders, earlier=st.sampled_from([(1,), (2,), (3,), (1, 2), (2, 3)]))
def test_merges_converge_with_those_of_0_3_0_and_drop_no_content(released_merge, script, kind, order, earlier):
    history = History(script, kind, dict.fromkeys(earlier, released_merge))
    kept = {one.content for one in (history.converge(order), *history.copies) if not one.deleted}
    files = (one for one in history.written if one.kind is Kind.FILE)
    assert {one.content for one in files} <= kept | history.given_up
