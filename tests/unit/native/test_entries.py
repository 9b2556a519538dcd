"""The loops over packed entries: both implementations agree with each other, and with the codec."""

import random
from collections import defaultdict

import pytest
from blake3 import blake3
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from l2sync.modtree import MalformedEntry, Order, VersionVector, has_copy_name, pack_entry, refusal, unpack_entry
from l2sync.modtree.compact.records import Records
from l2sync.modtree.entry import CONTENT_NAME, MOVED, to_entry
from l2sync.native import entries_twin, twin
from l2sync.node.joining.first_merge import are_independent
from tests.unit.modtree.make import entries, file, nothing, written

PARTS = [b"a", b"/", b".", b"..", b"\0", b"2", b"~1", b".l2sync", b"L2SYNC", b"\xef\xbb\xbf", b"n" * 254, b"d/" * 127]
PARTS += [b"n" * 200 + b"/", b"f.conflict-web1-20260101-120000-0123abcd"]
paths = st.lists(st.sampled_from(PARTS), max_size=5).map(b"".join)
counters = st.sampled_from([1, 2, 255, 256, 257, (1 << 32) - 1, (1 << 32) + 1, (1 << 63) - 1, (1 << 63) + 1])
PLAIN = pack_entry(written(file(b"d/f", b"text")))


def deleted(entry, at=1000):
    seen = replace(nothing(b"f"), path=entry.path, size=at)
    return replace(to_entry(seen, entry, *entry.dot, entry.author), version=entry.version)


DELETED = pack_entry(deleted(unpack_entry(PLAIN)[0]))


@st.composite
def files(draw):
    """Packed entries that are plain, or nearly."""
    dots = draw(st.dictionaries(st.sampled_from([1, 2, 3, 4, 5, (1 << 64) - 1]), counters, min_size=1))
    writer = draw(st.sampled_from(sorted(dots)))
    entry = replace(
        written(file(b"f", draw(st.sampled_from([b"", b"text"])))),
        path=draw(st.sampled_from([b"d/f", b"d/g", b"f"]) | paths),
        mode=draw(st.sampled_from([0o644, 0o644, 0o600, 0o4755])),
        uid=draw(st.sampled_from([0, 33, 33, 0xFFFFFFFF])),
        mtime_ns=draw(st.sampled_from([5, 10**18, 10**18, -1, 1 << 63])),
        author=draw(st.sampled_from(["web1", "?web2", "", "w" * 255, "wéb"])),
        version=VersionVector(dots.items()),
        dot=(writer, dots[writer] - draw(st.sampled_from([0, 0, 0, 1]))),
    )
    at = draw(st.none() | st.sampled_from([0, 1000, (1 << 32) - 1, 1 << 32, MOVED, MOVED | 1000]))
    return pack_entry(entry if at is None else deleted(entry, at))


@st.composite
def damaged(draw):
    packed = bytearray(draw(files()))
    for _ in range(draw(st.integers(1, 2))):
        packed[draw(st.integers(0, len(packed) - 1))] = draw(st.sampled_from(b"\0\1\2./\x80\xff"))
    return bytes(packed[: draw(st.sampled_from([None, None, None, -1, 68]))])


batches = st.lists(files() | files() | damaged() | entries().map(pack_entry) | st.binary(max_size=80), max_size=8)


def check_columns(packed, path, size, chunks, author):
    """What a loop takes for a plain file is a valid entry of which no special rule has to know."""
    if path is not None:
        entry, end = unpack_entry(packed)
        content = (0, None) if entry.deleted else (entry.size, entry.chunks)
        assert (end, entry.path, *content, entry.author) == (len(packed), path, size, chunks, author)
        assert [name for name, _ in entry.xattrs] == [CONTENT_NAME] * entry.deleted
        assert not (entry.is_pointer or entry.link_group or has_copy_name(path))
        assert refusal(entry, None) is None or entry.uid == 0


@pytest.mark.parametrize("size", [0, 1, 63, 64, 65, *(n * 1024 + d for n in range(1, 26) for d in (-1, 0, 1)), 1 << 20])
def test_the_hash_is_blake3(native, size):
    data = random.Random(size).randbytes(size + 1)
    assert native.hash_each([data[1:], memoryview(data)[1:]]) == [blake3(data[1:]).digest()] * 2


@settings(max_examples=200, deadline=None)
@given(batches)
def test_both_find_the_same_plain_files(compiled, batch):
    columns = compiled.inspect_entries([*batch, None])
    assert columns == twin.inspect_entries([*batch, None])
    assert compiled.highest_counters(batch) == twin.highest_counters(batch)
    for row in zip(batch, *columns, strict=False):
        check_columns(*row)


@settings(max_examples=200, deadline=None)
@given(batches)
def test_both_find_the_same_small_entries(compiled, batch):
    columns = compiled.inspect_small([*batch, None])
    assert columns == twin.inspect_small([*batch, None])
    for packed, path, plain in zip(batch, columns[0], compiled.inspect_entries(batch)[0], strict=False):
        assert plain in (path, None)
        if path is not None:
            entry, end = unpack_entry(packed)
            assert (end, entry.path) == (len(packed), path)
            assert (plain is None) == (entry.is_pointer or (entry.deleted and not entry.xattrs) or entry.size >> 32 > 0)


@pytest.mark.parametrize("plain", [PLAIN, DELETED], ids=["file", "deletion"])
def test_no_changed_byte_makes_a_malformed_entry_plain(native, plain):
    changed = [plain[:at] + bytes((new,)) + plain[at + 1 :] for at in range(len(plain)) for new in b"\0\1\2./\x80\xff"]
    changed += [plain[:end] for end in range(len(plain))] + [plain + b"x"]
    for row in zip(changed, *native.inspect_entries(changed), strict=True):
        check_columns(*row)
    assert native.inspect_entries([plain])[0] == [b"d/f"]


@pytest.mark.parametrize("path", [b"2026/f", b"release-2/.htaccess", b"d/.l2sync/f", b"\xc3\xa4/2"])
def test_usual_paths_are_plain(native, path):
    assert native.inspect_entries([pack_entry(written(file(path)))])[0] == [path]


@pytest.mark.parametrize("path", [b".l2sync/f", b".L2SYNC./f", b"L2SYNC~1/f", b"\xef\xbb\xbf.l2sync/f", b"a/../f"])
def test_a_path_out_of_the_tree_is_not(native, path):
    packed = pack_entry(replace(written(file(b"f")), path=path))
    assert native.inspect_entries([packed])[0] == [None]
    with pytest.raises(MalformedEntry):
        unpack_entry(packed)


@settings(max_examples=200, deadline=None)
@given(batches)
def test_both_make_the_records_that_are_made_one_by_one(compiled, batch):
    records = Records()
    numbers = records._numbers  # noqa: SLF001
    runs, size, others = made = compiled.make_records(batch, numbers)
    assert made == twin.make_records(batch, numbers)
    taken = [packed for packed in batch if packed not in others]
    expected = [records.make(packed) for packed in taken]
    assert [record for run in runs for record in run[2]] == [record for _, record, _, _ in expected]
    assert [digest for run in runs for digest in run[3]] == [blake3(packed).digest() for packed in taken]
    assert size == sum(size for _, _, kind, size in expected if kind)
    arguments = [one[0] for one in expected], [one[1] for one in expected], numbers.keys_by_number
    assert [run[:2] for run in runs] == compiled.by_directory(arguments[0])
    assert compiled.expand_records(*arguments) == twin.expand_records(*arguments) == taken


@st.composite
def versions_of_a_file(draw):
    dots = draw(st.dictionaries(st.sampled_from([1, 2, 1 << 63]), st.sampled_from([1, 2, 257]), min_size=1))
    writer = draw(st.sampled_from(sorted(dots)))
    seen = file(b"f", draw(st.sampled_from([b"", b"x", b"y"])), mtime=draw(st.integers(1, 2)))
    entry = replace(
        written(seen), version=VersionVector(dots.items()), dot=(writer, draw(st.sampled_from([1, dots[writer]])))
    )
    return replace(entry, gid=draw(st.integers(0, 1)), author=draw(st.sampled_from(["web1", "?web1"])))


@settings(max_examples=300, deadline=None)
@given(versions_of_a_file(), versions_of_a_file())
def test_two_files_compare_and_join_as_their_entries(native, a, b):
    facts = {
        entries_twin.IDENTICAL: a == b,
        entries_twin.AFTER: a.version.compare(b.version) is Order.AFTER,
        entries_twin.BEFORE: a.version.compare(b.version) is Order.BEFORE,
        entries_twin.INDEPENDENT: are_independent(a, b),
        entries_twin.SAME_DOT: a.dot == b.dot,
        entries_twin.SAME_CONTENT: a.same_content(b),
        entries_twin.SAME_TIME: a.mtime_ns == b.mtime_ns,
        entries_twin.SAME_RIGHTS: a.gid == b.gid,
    }
    pair = [pack_entry(a)], [pack_entry(b)]
    assert native.compare_entries(*pair) == bytes([sum(flag for flag, holds in facts.items() if holds)])
    assert native.join_versions(*pair) == [pack_entry(replace(a, version=a.version.join(b.version)))]


@settings(max_examples=200, deadline=None)
@given(batches)
def test_both_compare_and_join_any_bytes_alike(compiled, batch):
    pairs = [*batch, *batch, None], [*batch, None, *batch]
    assert compiled.compare_entries(*pairs) == twin.compare_entries(*pairs)
    assert compiled.join_versions(*pairs) == twin.join_versions(*pairs)


@pytest.mark.parametrize("change", [lambda one: one, deleted], ids=["file", "deletion"])
def test_the_longest_entries_are_joined(native, change):
    entry = replace(written(file(b"/".join([b"n" * 255] * 16), b"x")), author="w" * 255)
    entry = change(entry)
    a, b = (replace(entry, version=VersionVector((n, 1) for n in range(k, 253, 2)), dot=(k, 1)) for k in (1, 2))
    joined = replace(a, version=a.version.join(b.version))
    assert native.join_versions([pack_entry(a)], [pack_entry(b)]) == [pack_entry(joined)]


@pytest.mark.parametrize("name", ["compare_entries", "join_versions"])
def test_lists_of_different_lengths_are_refused(native, name):
    with pytest.raises(ValueError, match=r"longer|shorter"):
        getattr(native, name)([PLAIN, PLAIN], [PLAIN])


def test_a_file_without_a_number_is_handed_back(native):
    assert native.make_records([PLAIN], defaultdict(lambda: None)) == ([], 0, [PLAIN])
    with pytest.raises(ValueError, match="bounds"):
        native.make_records([PLAIN], defaultdict(lambda: 0xFFFE))


commons = st.builds(
    lambda kind, shape, rest: bytes((kind, *bytes(10), *shape)) + rest,
    st.sampled_from([1, 1, 2]),
    st.tuples(st.integers(0, 4), st.sampled_from([0, 0, 1]), st.integers(0, 5)),
    st.binary(max_size=40) | st.just(bytes(300)),
)
records = st.builds(
    lambda number, size, rest: bytes((0, number, *bytes(15), size)) + bytes(rest),
    st.integers(0, 2),
    st.integers(0, 1),
    st.sampled_from([0, 4, 8, 16, 20, 36, 40, 48]),
)


@settings(max_examples=200, deadline=None)
@given(paths | st.just(bytes(5000)), records | st.binary(max_size=30), st.lists(commons | st.binary(), max_size=2))
def test_both_expand_any_bytes_alike(compiled, path, record, known):
    assert compiled.expand_records([path], [record], known) == twin.expand_records([path], [record], known)


@given(st.lists(paths, max_size=6))
def test_both_divide_paths_alike(compiled, some):
    assert compiled.by_directory(some) == twin.by_directory(some)


short_names = st.binary(max_size=2).filter(lambda name: b"/" not in name)


@given(st.lists(short_names, unique=True), st.lists(st.binary(max_size=2)), st.sampled_from([b"", b"x"]))
def test_names_are_found_at_their_positions(native, listed, wanted, ends):
    listing = bytearray(b"/".join([ends, *listed, ends]))
    wanted += listed[::-2]
    assert native.find_names(listing, wanted) == [listed.index(name) if name in listed else -1 for name in wanted]
    assert native.find_names(ends, wanted) == [-1] * len(wanted)


@settings(deadline=None)
@given(st.lists(st.binary(max_size=2) | st.just(b"n" * 255), max_size=300), st.randoms(use_true_random=False))
def test_both_digest_buckets_alike(compiled, names, rng):
    digests = random.Random(rng.random()).randbytes(32 * len(names))
    assert compiled.bucket_digests(names, digests) == twin.bucket_digests(names, digests)


@pytest.mark.parametrize(("names", "digests"), [([b"a"], b""), ([], bytes(32)), ([b"n" * 256], bytes(32))])
def test_wrong_children_are_refused(native, names, digests):
    with pytest.raises(ValueError, match="name"):
        native.bucket_digests(names, digests)
