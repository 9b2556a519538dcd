"""The state machine of clusterconsensus's example application: a string map.

Its changes are ``ADD*key*value`` and ``RM*key*``, and its snapshot is ``key*value*`` for each key. The separator, here
an asterisk, is U+00D7, the multiplication sign.
"""

from __future__ import annotations

from l2sync.base.bounded_dict import BoundedDict

_SEPARATOR = "\u00d7".encode()
_MAX_TOMBSTONES = 1000
MAX_BYTES = 16 << 20
"""Limit on the total size of keys and values. A larger snapshot would not fit into one request."""
MAX_KEYS = 1 << 17
"""Limit on the number of keys. Each costs far more memory than its bytes."""
_TOO_LARGE = f"the group has more than {MAX_KEYS} keys, or {MAX_BYTES >> 20} MiB"


class TooLarge(Exception):
    """The state exceeds `MAX_KEYS` or `MAX_BYTES`. The member can't continue."""


class KeyValues:
    """The replicated map, a `GroupState`. Malformed changes are ignored. Raises TooLarge."""

    def __init__(self) -> None:
        self.values: dict[bytes, bytes] = {}
        self._tombstones: BoundedDict[bytes, None] = BoundedDict(_MAX_TOMBSTONES)
        self._bytes = 0

    def apply(self, change: bytes) -> None:
        match change.split(_SEPARATOR):
            case [b"ADD", key, value, *_]:
                self._discard(key)
                self.values[key] = value
                self._bytes += len(key) + len(value)
                self._tombstones.pop(key, None)
                if self._bytes > MAX_BYTES or len(self.values) > MAX_KEYS:
                    raise TooLarge(_TOO_LARGE)
            case [b"RM", key, *_]:
                self._discard(key)
                self._tombstones[key] = None

    def _discard(self, key: bytes) -> None:
        if (value := self.values.pop(key, None)) is not None:
            self._bytes -= len(key) + len(value)

    def snapshot(self) -> bytes:
        return b"".join(part + _SEPARATOR for key in sorted(self.values) for part in (key, self.values[key]))

    def install(self, snapshot: bytes) -> None:
        if snapshot.count(_SEPARATOR) > 2 * MAX_KEYS:
            raise ValueError(_TOO_LARGE)
        *parts, rest = snapshot.split(_SEPARATOR)
        if rest or len(parts) % 2:
            raise ValueError("this is no list of keys and values")
        values = dict(zip(parts[::2], parts[1::2], strict=True))
        size = sum(len(key) + len(value) for key, value in values.items())
        if size > MAX_BYTES:
            raise ValueError(_TOO_LARGE)
        for key in self.values.keys() - values.keys():
            self._tombstones[key] = None
        for key in values:
            self._tombstones.pop(key, None)
        self.values, self._bytes = values, size

    def removals(self) -> tuple[bytes, ...]:
        return tuple(map(removal, self._tombstones))


def addition(key: bytes, value: bytes) -> bytes:
    """The change that sets a key. Raises ValueError if key or value contains the separator."""
    return _SEPARATOR.join((b"ADD", _checked(key), _checked(value)))


def removal(key: bytes) -> bytes:
    """The change that removes a key. Raises ValueError as `addition` does."""
    return _SEPARATOR.join((b"RM", _checked(key), b""))


def _checked(text: bytes) -> bytes:
    if _SEPARATOR in text:
        raise ValueError("keys and values of this group can't have the sign U+00D7")
    return text
