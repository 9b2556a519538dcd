"""A feature bit means one thing. Else an old agent would be sent what it can't read."""

from l2sync.frames import ALL_FEATURES, Feature, ping_extensions


def test_no_two_features_share_a_bit():
    later = {name: value for name, value in vars(ping_extensions).items() if isinstance(value, Feature)}
    del later["ALL_FEATURES"], later["_UNNAMED"]
    bits = [*map(int, Feature.__members__.values()), *map(int, later.values())]
    assert "SUBTREES" in later and len(set(bits)) == len(bits)
    assert all(bit.bit_count() == 1 for bit in bits) and sum(bits) == ALL_FEATURES
