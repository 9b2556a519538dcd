"""Each kind of frame is declared in one row, and every set of kinds is made from the rows."""

import ast
import re
from pathlib import Path

import pytest

import l2sync
from l2sync.agent.runtime import frame_reader
from l2sync.cluster import dispatch
from l2sync.cluster.base import route_modes
from l2sync.cluster.delivery import messenger
from l2sync.frames import FRAME_KINDS, FROM_ANYBODY, STREAMED, UNHURRIED, Kind, Owner, registry, segmentation

CODE = Path(l2sync.__file__).parent
REGISTRY = Path(registry.__file__)
KIND = re.compile(rf"(\w+\.)?Kind\.({'|'.join(Kind.__members__)})( \|.*)?")


def lists_kinds(source: str) -> list[str]:
    """The sets, tuples and lists of nothing but kinds of frames that a module has by hand."""
    found = list[str]()
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Set | ast.Tuple | ast.List):
            members = [ast.unparse(one) for one in node.elts if not isinstance(one, ast.Starred)]
            kinds = [one for one in members if KIND.fullmatch(one)]
            one_byte = isinstance(node, ast.List) and len(node.elts) == 1
            if kinds and kinds == members and not one_byte:
                found.append(ast.unparse(node))
    return found


def test_each_kind_has_one_row_and_a_message_of_its_own():
    rows = re.findall(r"^    Kind\.(\w+): FrameKind\(", REGISTRY.read_text(), re.MULTILINE)
    assert sorted(rows) == sorted(Kind.__members__)
    assert len({row.message for row in FRAME_KINDS.values()}) == len(Kind)


@pytest.mark.system
def test_each_message_is_read_by_its_owner_only():
    packages = {owner: CODE.parent.joinpath(*owner.value.split(".")) for owner in Owner}
    sources = {owner: "".join(path.read_text() for path in at.rglob("*.py")) for owner, at in packages.items()}
    for kind, row in FRAME_KINDS.items():
        name = row.message.__name__
        reading = rf"\b{name}\.parse\(|isinstance\(message, {name}\)|^    messages = \(.*\b{name}\b|^ +{name}: "
        reading = r"\bparse_data\(" if kind is Kind.DATA else reading
        readers = [owner for owner, source in sources.items() if re.search(reading, source, re.MULTILINE)]
        assert readers == [row.owner], kind.name


@pytest.mark.parametrize(
    "source", ["{Kind.ACK}", "(Kind.ACK, Kind.BYE)", "[*A, frames.Kind.ACK]", "[Kind.ACK, Kind.BYE | MORE]"]
)
def test_a_set_made_by_hand_is_found(source):
    assert lists_kinds(f"A = frozenset({source})") == [source]


@pytest.mark.system
def test_no_other_module_lists_kinds_by_hand():
    modules = {path: path.read_text() for path in CODE.rglob("*.py") if path != REGISTRY}
    naming = {
        path: source for path, source in modules.items() if any(f"Kind.{name}" in source for name in Kind.__members__)
    }
    assert len(naming) > 10
    assert {str(path): found for path, source in naming.items() if (found := lists_kinds(source))} == {}


def test_the_sets_hold_the_kinds_that_they_always_held():
    assert bytes([1, 2, 3, 9, 10, 27, 65, 66, 67, 73, 74, 91]) == FROM_ANYBODY
    assert bytes([8, 72, 133, 132]) == UNHURRIED
    assert {4, 5, 6, 13, 15, 16, 17, 18, 19, 20, 24, 30} == STREAMED
    assert set(range(1, 31)) - {1, 2, 3, 21, 25} == segmentation.WHOLE
    assert {1, 2, 3, 9, 10, 11} == route_modes.JOINING
    assert {1, 2, 3, 9, 10, 11, 21} == route_modes.UNCOUNTED
    assert {21, 23} == route_modes.MEASURING
    assert set(dispatch.CLUSTER_KINDS) == {5, 6, 19, 20, 24}
    assert {3} == messenger.ACKED_AT_ONCE
    assert {bytes([kind]) for kind in (4, 5, 6, 7, 12, 13, 14, 15)} == frame_reader.OF_A_CHANGE
