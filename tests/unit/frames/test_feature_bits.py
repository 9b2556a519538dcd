"""A feature bit means one thing. Else an old agent would be sent what it can't read."""

import ast
from pathlib import Path

from l2sync.frames import Feature, ping_extensions


def test_no_two_features_share_a_bit():
    assignments = (
        node for node in ast.parse(Path(ping_extensions.__file__).read_text()).body if type(node) is ast.Assign
    )
    later = [node.value for node in assignments if ast.unparse(node.value).startswith("Feature(0x")]
    bits = [*map(int, Feature.__members__.values()), *(call.args[0].value for call in later)]
    assert later and len(set(bits)) == len(bits)
    assert all(bit.bit_count() == 1 for bit in bits) and sum(bits) == ping_extensions.ALL_FEATURES
