"""Two versions of a path, and what they become."""

from __future__ import annotations

import re
from itertools import permutations

import msgspec
import pytest
from blake3 import blake3
from hypothesis import assume, example, given
from hypothesis import strategies as st

from l2sync.modtree import (
    CONTENT_NAME,
    SHORTEST_CHUNK,
    Chunk,
    Entry,
    Observation,
    Order,
    VersionVector,
    conflict_path,
    copy_of,
    is_conflict_copy,
    join,
    merge,
    pack_chunks,
    pack_entry,
    resolve,
    tree_path,
    unpack_entry,
    with_name,
)

from .make import entries, file, folder, nothing, written

Known = frozenset[Entry]
SETS = st.frozensets(entries(path=b"p"), max_size=4)
VECTORS = st.builds(lambda d: VersionVector(d.items()), st.dictionaries(st.integers(1, 4), st.integers(1, 4)))


@given(VECTORS, VECTORS)
def test_the_order_of_versions_is_that_of_a_naive_comparison(a: VersionVector, b: VersionVector) -> None:
    more = any(a.counter(r) > b.counter(r) for r in range(1, 5))
    less = any(a.counter(r) < b.counter(r) for r in range(1, 5))
    naive = {(0, 0): Order.EQUAL, (1, 0): Order.AFTER, (0, 1): Order.BEFORE, (1, 1): Order.CONCURRENT}
    assert a.compare(b) is naive[more, less]
    assert a.join(b).compare(a) in (Order.AFTER, Order.EQUAL) and a.join(b) == b.join(a)


@pytest.mark.system
@given(SETS, SETS, SETS)
def test_join_is_associative_commutative_and_idempotent(a: Known, b: Known, c: Known) -> None:
    assert join(join(a, b), c) == join(a, join(b, c))
    assert join(a, b) == join(b, a)
    assert join(join(a, a), a) == join(a, a)


@pytest.mark.system
@given(st.lists(entries(path=b"p"), min_size=1, max_size=4))
def test_the_order_of_siblings_never_matters_and_no_content_is_lost(siblings: list[Entry]) -> None:
    results = {resolve(order) for order in permutations(siblings)}
    assert len(results) == 1
    result = results.pop()
    kept = {result.winner.content} | {copy.content for copy in result.copies}
    for one in join(frozenset(siblings), frozenset()):
        replaced = any(one.dot != other.dot and other.version.counter(one.dot[0]) >= one.dot[1] for other in siblings)
        if one.kind.name in ("FILE", "LINK") and not replaced:
            same_place = {conflict_path(one)} & {copy.path for copy in result.copies}
            assert one.content in kept or same_place


def test_versions_of_equal_precedence_merge_alike_in_either_order() -> None:
    """A set iterates in the order of insertion only where hashes collide, so this takes many pairs."""
    ours = written(folder(b"p"))
    for number in range(500):
        theirs = msgspec.structs.replace(ours, author=f"db{number}")
        assert merge(ours, theirs) == merge(theirs, ours)


def test_a_version_that_grew_by_a_merge_leaves_no_copy_beside_the_one_written_over_it() -> None:
    """Another node had merged the first version with a deletion before the second, which replaces it, came there."""
    base = written(file(b"f", b"base"), by=2)
    first = written(file(b"f", b"first", mtime=2 * 10**9), by=1, over=base)
    second = written(file(b"f", b"second", mtime=10**9), by=1, count=2, over=first)
    gone = written(nothing(b"f"), by=2, count=2, over=base)
    merged = merge(first, gone).winner
    assert merge(merged, second).winner.content == second.content == merge(second, merged).winner.content
    assert merge(merged, second).copies == () == merge(second, merged).copies
    assert merge(merged, second).winner.version.covers(second.version.join(gone.version))


def test_a_later_version_replaces_an_earlier_one() -> None:
    old = written(file(b"f", b"old"))
    new = written(file(b"f", b"new", mtime=0), by=2, over=old)
    assert merge(old, new) == (new, ()) == merge(new, old)


def test_concurrent_edits_keep_both_and_the_later_modification_wins() -> None:
    base = written(file(b"d/page.html", b"base"))
    a = written(file(b"d/page.html", b"from a", mtime=10**9), by=1, count=2, over=base)
    b = written(file(b"d/page.html", b"from b", mtime=2 * 10**9), by=2, over=base)
    result = merge(a, b)
    assert result.winner.content == b.content and result.winner.version == a.version.join(b.version)
    assert re.fullmatch(rb"d/page\.conflict-web1-19700101-000001-[0-9a-f]{8}\.html", result.copies[0].path)
    assert result.copies[0].content == a.content


def test_two_versions_of_one_author_and_second_that_both_lose_keep_a_copy_each() -> None:
    base = written(file(b"f", b"base"))
    losers = [written(file(b"f", text, mtime=5), by=1, count=2 + n, over=base) for n, text in enumerate((b"x", b"y"))]
    copies = [merge(written(file(b"f", b"won", mtime=9), by=2, over=base), loser).copies[0] for loser in losers]
    assert copies[0].path != copies[1].path and [one.content for one in copies] == [one.content for one in losers]


def test_an_edit_beats_a_deletion_whichever_comes_first() -> None:
    base = written(file(b"f", b"base"))
    gone = written(nothing(b"f"), by=1, count=2, over=base)
    edit = written(file(b"f", b"edit"), by=2, over=base)
    assert merge(gone, edit).winner.content == edit.content == merge(edit, gone).winner.content
    assert merge(gone, edit).copies == ()


def test_a_deletion_that_has_seen_the_edit_stays() -> None:
    edit = written(file(b"f", b"edit"), by=2)
    gone = written(nothing(b"f"), by=1, over=edit)
    assert merge(edit, gone).winner.deleted and merge(gone, edit).winner.deleted


def test_what_everybody_deleted_stays_deleted_though_each_version_beat_anothers_deletion() -> None:
    """Each of two versions was deleted by who had written it; elsewhere it had beaten the other's deletion first."""
    base = written(file(b"f", b"base"))
    one = written(file(b"f", b"one", mtime=2), by=2, over=base)
    other = written(file(b"f", b"base", mode=0o600), by=3, over=base)
    gone_one = written(nothing(b"f"), by=2, count=2, over=one)
    gone_other = written(nothing(b"f"), by=3, count=2, over=other)
    there, here = merge(gone_other, one).winner, merge(gone_one, other).winner
    assert not there.deleted and not here.deleted
    end = merge(there, here)
    assert end.winner.deleted and end.copies == () and end == merge(here, there)
    assert end.winner.version.compare(there.version) is end.winner.version.compare(here.version) is Order.AFTER


def test_what_was_replaced_by_what_lost_elsewhere_still_stands() -> None:
    """Nobody deleted anything: of two versions whose replacers are conflict copies now, one stands."""
    one, other = written(file(b"f", b"one", mtime=1), by=2), written(file(b"f", b"other", mtime=2), by=3)
    later_one = written(file(b"f", b"later one", mtime=0), by=2, count=2, over=one)
    later_other = written(file(b"f", b"later other", mtime=0), by=3, count=2, over=other)
    there, here = merge(later_other, one), merge(later_one, other)
    assert len(there.copies) == len(here.copies) == 1
    end = merge(there.winner, here.winner)
    assert end.winner.content == other.content and end.copies == ()


@pytest.mark.parametrize("by", [3, 4], ids=["by its author", "on another host"])
@pytest.mark.parametrize("old", [file(b"f", b"old", mtime=3), folder(b"f")], ids=["file", "directory"])
def test_a_replaced_version_does_not_return_though_it_beat_the_winner_on_its_way(old: Observation, by: int) -> None:
    wanted, replaced = written(file(b"f", b"wanted", mtime=2), by=2), written(old, by=3)
    successor = written(file(b"f", b"successor", mtime=1), by=by, count=2, over=replaced)
    bystander = written(file(b"f", b"bystander", mtime=0), by=5)
    here = merge(wanted, successor).winner
    there = merge(merge(wanted, replaced).winner, bystander).winner
    assert (here.dot, there.dot) == (wanted.dot, replaced.dot)
    end = merge(here, there)
    assert end.winner.dot == wanted.dot and end.copies == () and end == merge(there, here)

    # 0.2.0 lets the greater version stand. It takes ours only if the vector says more than its own.
    released = msgspec.structs.replace(there, version=there.version.join(here.version))
    assert end.winner.version.compare(released.version) is Order.AFTER
    assert merge(end.winner, released) == (end.winner, ())


def test_a_version_that_its_author_replaced_does_not_return_though_it_is_the_lesser() -> None:
    wanted, greater = written(file(b"f", b"wanted", mtime=5), by=2), written(file(b"f", b"greater", mtime=9), by=3)
    replaced = written(file(b"f", b"replaced", mtime=1), by=4, over=greater)
    successor = written(file(b"f", b"successor", mtime=2), by=4, count=2, over=replaced)
    here = merge(wanted, successor).winner
    there = merge(merge(merge(wanted, greater).winner, replaced).winner, written(file(b"f", b"", mtime=0), by=5)).winner
    assert (here.dot, there.dot) == (wanted.dot, replaced.dot)
    assert merge(here, there).winner.dot == wanted.dot


def test_a_version_that_its_author_replaced_does_not_return_by_beating_a_deletion():
    other, replaced = written(file(b"f", b"other", mtime=5), by=2), written(file(b"f", b"replaced", mtime=1), by=3)
    successor = written(file(b"f", b"successor", mtime=2), by=3, count=2, over=replaced)
    deletion = written(nothing(b"f"), by=2, count=2, over=other)
    lost = merge(successor, other)
    here, there = merge(lost.winner, deletion).winner, merge(deletion, replaced).winner
    assert here.deleted and there.dot == replaced.dot and lost.copies[0].content == successor.content
    for met in (here, lost.winner):
        end = merge(met, there)
        assert end.winner.deleted and end == merge(there, met)
        assert end.winner.version.compare(there.version.join(met.version)) is Order.AFTER  # so that 0.2.0 takes it


def test_equal_content_makes_no_copy() -> None:
    a, b = written(file(b"f", b"same", mtime=1), by=1), written(file(b"f", b"same", mtime=2), by=2)
    assert merge(a, b).copies == () and merge(a, b).winner.mtime_ns == 2


def test_a_directory_beats_a_file_which_is_kept() -> None:
    a, b = written(folder(b"x"), by=1), written(file(b"x", b"data", mtime=99), by=2)
    assert merge(a, b).winner.kind.name == "DIR" and len(merge(a, b).copies) == 1


def test_every_order_of_merging_three_concurrent_versions_gives_the_same_winner_and_vector() -> None:
    versions = [written(file(b"f", b"%d" % i, mtime=i), by=i) for i in (1, 2, 3)]
    ends = set()
    for a, b, c in permutations(versions):
        winner = merge(merge(a, b).winner, c).winner
        ends.add((winner.content, winner.version))
    assert len(ends) == 1


def test_each_version_that_loses_has_a_name_of_its_own_however_much_of_it_is_cut() -> None:
    """Given files of one series, whose names differ at the end, and versions of one file, all of one second."""
    series = [written(file(b"n" * 239 + b"%d" % n, b"x")) for n in range(3)]
    versions = [written(file(b"f", b"%d" % n), count=n + 1) for n in range(9)]
    copies = [copy_of(one) for one in series + versions]
    again = [copy_of(one) for one in copies]
    assert len({one.path for one in copies + again}) == 24
    assert max(len(one.path) for one in again[3:]) == max(len(one.path) for one in copies[3:]), "names grow"


def test_names_of_conflict_copies_fit_and_keep_their_ending() -> None:
    def renamed(path: bytes) -> bytes:
        return re.sub(rb"-[0-9a-f]{8}(?=\.|$)", b"-VERSION", conflict_path(written(file(path, b"x"))))

    assert renamed(b".bashrc") == b".bashrc.conflict-web1-19700101-000000-VERSION"
    assert renamed(b"a/b.tar.gz") == b"a/b.tar.conflict-web1-19700101-000000-VERSION.gz"
    assert renamed(b"\xff\xfe") == b"\xff\xfe.conflict-web1-19700101-000000-VERSION"
    long = conflict_path(written(file(b"d/" + b"n" * 251 + b".txt", b"x")))
    assert tree_path(long) and len(long) == 2 + 255 and long.endswith(b".txt")


@given(
    st.text(st.characters(exclude_categories=["Cs", "Cc"], exclude_characters="/"), min_size=1, max_size=255),
    st.text(st.characters(exclude_categories=["Cs"], exclude_characters="/\0"), min_size=1, max_size=255),
    st.sampled_from(["", ".txt", "." + "x" * 70, "ä" * 120, "." + "ä" * 40]),
)
@example("n" * 255, "f", "")
@example("ä" * 127, "ä" * 127, "")
@example("\U0001f600" * 63, "\U0001f600" * 63, ".txt")
def test_names_of_conflict_copies_keep_their_mark_whatever_is_long(author: str, plain: str, ending: str) -> None:
    path = (plain.encode()[:250] + ending.encode())[:255].decode(errors="ignore").encode()
    assume(path not in (b".", b"..", b"") and not path.startswith(b".l2sync"))
    entry = msgspec.structs.replace(written(file(path, b"x", mtime=10**18)), author=author)
    made = conflict_path(entry)
    assert is_conflict_copy(made) and len(made) <= 255 and tree_path(made) == made
    assert re.search(rb"\.conflict-\w*.*-20010909-014640-[0-9a-f]{8}", made.replace(b"\n", b""))
    assert made.decode(), "no character is cut in two"


def test_what_was_deleted_in_knowledge_of_it_stays_gone_though_another_deletion_took_over() -> None:
    saved = written(file(b"a", b"data"), by=1)
    knowing = written(nothing(b"a"), by=2, over=saved)
    unknowing = written(nothing(b"a"), by=3, count=2, over=written(file(b"a", b"other"), by=3))
    here, there = merge(saved, unknowing).winner, merge(unknowing, knowing).winner
    assert here.content == saved.content and there.dot == unknowing.dot
    assert merge(here, there).winner.deleted and merge(there, here) == merge(here, there)


def cut(data: bytes, *lengths: int) -> Observation:
    """A file that is cut like this."""
    chunks, at = list[Chunk](), 0
    for length in lengths:
        chunks.append(Chunk(blake3(data[at : at + length]).digest(), length))
        at += length
    assert at == len(data)
    return msgspec.structs.replace(file(b"f"), size=len(data), chunks=pack_chunks(chunks))


DATA = bytes(range(256)) * (SHORTEST_CHUNK // 256) + b"and more"
USUAL = cut(DATA, SHORTEST_CHUNK, 8)
GROWN = with_name(cut(DATA, 1000, SHORTEST_CHUNK - 1000, 8), USUAL.chunks)


def test_equal_bytes_that_are_cut_otherwise_leave_no_copy() -> None:
    for mine, theirs in permutations([written(USUAL, by=1), written(GROWN, by=2)]):
        assert mine.same_content(theirs) and mine.same_state(theirs)
        result = merge(mine, theirs)
        assert result.copies == () and result == merge(theirs, mine)
        assert result.winner.chunks in (mine.chunks, theirs.chunks)
    told = unpack_entry(pack_entry(written(GROWN)))[0]
    assert told.same_content(USUAL) and told.chunks == GROWN.chunks


def test_what_names_a_content_says_nothing_of_another() -> None:
    """Agents that do not know the attribute have set it on files, and tell it of what these have become."""
    other = cut(DATA[::-1], 1000, SHORTEST_CHUNK - 1000, 8)
    stale = written(msgspec.structs.replace(other, xattrs=GROWN.xattrs), by=2)
    assert not stale.same_content(USUAL) and not stale.same_content(GROWN)
    assert merge(written(USUAL), stale).copies
    short = msgspec.structs.replace(GROWN, xattrs=((CONTENT_NAME, GROWN.xattrs[0][1][:-1]),))
    assert short.data == short.content and not short.same_content(USUAL)
    assert [name for name, _ in GROWN.xattrs] == [CONTENT_NAME] and GROWN.attributes == ()


def test_without_the_name_only_equal_cuts_tell_that_bytes_are_equal() -> None:
    old = written(msgspec.structs.replace(GROWN, xattrs=()), by=2)
    assert old.same_content(GROWN) and GROWN.same_content(old) and not old.same_content(USUAL)
