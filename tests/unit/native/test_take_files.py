"""The loop that takes old files away: what each implementation does, and that both do the same."""

import os
import subprocess
import sys
import tempfile
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from blake3 import blake3
from hypothesis import given, settings
from hypothesis import strategies as st

from l2sync.native import twin
from l2sync.native.take_twin import MOVED, NO_RECORDS, SUSPECT, TAKEN, UNTOUCHED
from l2sync.store.fs.stat import signature
from l2sync.store.fs.write_watch import FILES

from .test_files import BAD_NAMES, opened

PLACES = ("tree", "area", "versions", "records")


class Site:
    def __init__(self, root, stack):
        self.root, self.stack = root, stack
        for place in PLACES:
            (root / place).mkdir(0o700)
        self.tree, self.area, *kept = (stack.enter_context(opened(root / place)) for place in PLACES)
        (root / "records/source").write_text("record")
        self.areas = (*kept, b"source", 1000)
        self.retiring = (kept[0], *NO_RECORDS)

    def add(self, name, exchange):
        (self.root / "tree" / name).write_text("old")
        if exchange:
            (self.root / "area" / name).write_text("new")
        child = name.encode()
        return child, signature((self.root / "tree" / name).stat()), child, exchange, b"id", child, b""

    def take(self, native, areas, files, inotify=None):
        try:
            return native.take_files(self.tree, self.area, areas, files, inotify or FILES.fileno())
        finally:
            FILES.collect()

    def contents(self):
        return {str(one.relative_to(self.root)): one.read_text() for one in self.root.rglob("*") if one.is_file()}


@contextmanager
def new_site():
    with tempfile.TemporaryDirectory() as root, ExitStack() as stack:
        yield Site(Path(root), stack)


def replace_by(make):
    return lambda site, file: (file.unlink(), make(file))


REFUSALS = {
    "edited": lambda site, file: file.write_text("edited"),
    "gone": lambda site, file: file.unlink(),
    "linked": lambda site, file: os.link(file, site.root / f"link-{file.name}"),
    "open": lambda site, file: site.stack.enter_context(file.open("a")),
    "fifo": replace_by(os.mkfifo),
    "symlink": replace_by(lambda file: file.symlink_to("../records/source")),
    "directory": replace_by(os.mkdir),
}
STOPS = {
    "exposed": lambda site, file: ((place := site.root / "versions" / file.name).mkdir(), place.chmod(0o750)),
    "redirected": lambda site, file: (site.root / "versions" / file.name).symlink_to(site.root / "tree"),
    "record taken": lambda site, file: (site.root / "records" / file.name).touch(),
    "version taken": lambda site, file: (
        (place := site.root / "versions" / file.name).mkdir(0o700),
        (place / "id").touch(),
    ),
}


@pytest.mark.parametrize("exchange", [False, True])
@pytest.mark.parametrize("keeps", [False, True])
def test_a_file_is_kept_or_retired(native, exchange, keeps):
    with new_site() as site:
        file, blocks = site.add("f", exchange), (site.root / "tree/f").stat().st_blocks
        results = site.take(native, site.areas if keeps else site.retiring, [file])
        assert results == [(TAKEN, blocks, b"")]
        wanted = {"records/source": "record"} | ({"tree/f": "new"} if exchange else {})
        wanted |= {"versions/f/id": "old", "records/f": "record"} if keeps else {"versions/id": "old"}
        assert site.contents() == wanted


@pytest.mark.parametrize("refusal", REFUSALS)
def test_an_unusual_file_is_untouched_and_the_next_one_is_taken(native, refusal):
    with new_site() as site:
        files = [site.add("f", True), site.add("g", False)]
        REFUSALS[refusal](site, site.root / "tree/f")
        before = site.contents()
        assert [one[0] for one in site.take(native, site.retiring, files)] == [UNTOUCHED, TAKEN]
        assert site.contents() | {"tree/g": "old"} == before | {"versions/id": "old"}


@pytest.mark.parametrize(("content", "state"), [(b"old", TAKEN), (b"OLD", UNTOUCHED), (b"older", UNTOUCHED)])
def test_content_is_compared_if_a_chunk_is_given(native, content, state):
    with new_site() as site:
        file, chunk = site.add("f", False)[:-1], blake3(content).digest() + len(content).to_bytes(4, "big")
        with pytest.raises(ValueError, match="no record"):
            site.take(native, site.retiring, [(*file, chunk[1:])])
        assert site.take(native, site.retiring, [(*file, chunk)])[0][0] == state


def test_a_file_with_too_many_blocks_is_untouched(native):
    with new_site() as site:
        areas = (*site.areas[:3], -1)
        assert site.take(native, areas, [site.add("f", False)]) == [(UNTOUCHED, -1, b"")]


def test_a_file_without_a_watch_is_untouched(native):
    with new_site() as site:
        assert site.take(native, site.retiring, [site.add("f", False)], inotify=-1) == [(UNTOUCHED, -1, b"")]


UNSEEN_WRITE = """
#define _GNU_SOURCE
#include <fcntl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>
int renameat2(int from, const char *old, int to, const char *new, unsigned flags) {
    struct stat before;
    int fd = openat(from, old, O_WRONLY);
    if (fstat(fd, &before) || write(fd, "NEW", 3) != 3) return -1;
    futimens(fd, (struct timespec[]){before.st_atim, before.st_mtim});
    close(fd);
    return syscall(SYS_renameat2, from, old, to, new, flags);
}
"""
TAKE_ONE = """
from l2sync.native import _compiled
from tests.unit.native.test_take_files import new_site
with new_site() as site:
    print(site.take(_compiled, site.retiring, [site.add("f", False)])[0][0], site.contents()["area/f"])
"""


def test_the_compiled_loop_suspects_a_write_that_keeps_size_and_mtime(compiled, tmp_path):
    library = tmp_path / "write.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-", "-o", library], input=UNSEEN_WRITE, text=True, check=True)
    environment = os.environ | {"LD_PRELOAD": f"{os.environ.get('LD_PRELOAD', '')} {library}"}
    found = subprocess.check_output([sys.executable, "-c", TAKE_ONE], env=environment, cwd=Path(__file__).parents[3])
    assert found == b"%d NEW\n" % SUSPECT


@pytest.mark.parametrize("stop", STOPS)
def test_a_failure_after_the_move_ends_the_loop(native, stop):
    with new_site() as site:
        files = [site.add("f", True), site.add("g", True)]
        STOPS[stop](site, site.root / "tree/f")
        before = site.contents()
        staged = signature((site.root / "area/f").stat())
        (state, ours, signed), later = site.take(native, site.areas, files)
        site.stack.callback(os.close, ours)
        assert (state, signed, later) == (MOVED, staged, (UNTOUCHED, -1, b""))
        assert os.path.samestat(os.fstat(ours), (site.root / "tree/f").stat())
        assert site.contents() == before | {"tree/f": "new", "area/f": "old"}


@settings(max_examples=30, deadline=None)
@given(st.lists(st.tuples(st.booleans(), st.sampled_from([None, *REFUSALS, *STOPS])), max_size=5), st.booleans())
def test_both_do_the_same_and_leak_nothing(compiled, cases, keeps):
    found = []
    for native in (compiled, twin):
        with new_site() as site:
            files = [site.add(f"f{number}", exchange) for number, (exchange, _) in enumerate(cases)]
            for number, (_, change) in enumerate(cases):
                if change is not None:
                    (REFUSALS | STOPS)[change](site, site.root / f"tree/f{number}")
            info = Path(f"/proc/self/fdinfo/{FILES.fileno()}")
            descriptors, watches = os.listdir("/proc/self/fd"), info.read_text()
            results = site.take(native, site.areas if keeps else site.retiring, files)
            for state, number, _ in results:
                if state == MOVED and number >= 0:
                    os.close(number)
            assert (os.listdir("/proc/self/fd"), info.read_text()) == (descriptors, watches)
            found.append(([(one[0], one[1] >= 0, len(one[2])) for one in results], site.contents()))
    assert found[0] == found[1]


@pytest.mark.parametrize("name", BAD_NAMES)
def test_a_bad_argument_is_refused_before_anything_is_done(native, name):
    with new_site() as site:
        good, other = site.add("f", False), site.add("g", False)
        before = site.contents()
        for at in (0, 1, 2, 4, 5):
            with pytest.raises(ValueError):
                site.take(native, site.areas, [good, (*other[:at], name, *other[at + 1 :])])
        with pytest.raises(ValueError):
            site.take(native, (*site.areas[:2], name, 1000), [good])
        assert site.contents() == before
