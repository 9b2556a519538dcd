"""Changes of the mode and owners of packed files, as `rights_version` makes and reads them (decision 144).

Tests compare the results with those for entries.
"""

from __future__ import annotations

from collections.abc import Iterable

from .codec import RIGHTS_AT, USER_AT, packed_dot, packed_version, with_version
from .packed_entries import unpack_sound
from .rights_version import RightsChange, is_file_changed_in_place


def with_rights_versions(files: Iterable[bytes], replaced: Iterable[bytes], chunks: Iterable[bytes]) -> list[bytes]:
    """Give writes of one replica, which have only changed rights in place, their vectors.

    ``replaced``: the small files that they replace, which have at most 12 dots. ``chunks``: the chunk lists of both.
    """
    changes, made = dict[bytes, RightsChange](), list[bytes]()
    for new, old, content in zip(files, replaced, chunks, strict=True):
        dot, dots = packed_dot(new), dict(packed_version(old, content))
        if (change := changes.get(key := old[RIGHTS_AT] + new[RIGHTS_AT])) is None:
            change = changes[key] = RightsChange.of(unpack_sound(old), unpack_sound(new), dot[0])
        change.apply(dots, packed_dot(old), dot)
        made.append(with_version(new, content, dots))
    return made


def are_changed_in_place(files: Iterable[bytes], replaced: Iterable[bytes], chunks: Iterable[bytes]) -> list[bool]:
    """`is_changed_in_place` for each pair that is `Relation.RIGHTS`."""
    return [
        is_file_changed_in_place(
            dict(packed_version(old, content)),
            dict(packed_version(new, content)),
            packed_dot(new),
            new[USER_AT] != old[USER_AT],
        )
        for new, old, content in zip(files, replaced, chunks, strict=True)
    ]
