"""The state of the program that is known to use the written protocol: a map of texts.

Its changes are ``ADD*key*value`` and ``RM*key*``, and its snapshot is ``key*value*`` for each key. The separator, here
an asterisk, is U+00D7, the multiplication sign.
"""

from __future__ import annotations

from l2sync.base.bounded_dict import BoundedDict

_SEPARATOR = "\u00d7".encode()
_MOST_REMOVED = 1000
MOST_BYTES = 16 << 20
"""The most bytes of all keys and values. A larger state would not fit into one request."""
MOST_KEYS = 1 << 17
"""The most keys. Each takes far more memory than its bytes."""
_TOO_LARGE = f"the group has more than {MOST_KEYS} keys, or {MOST_BYTES >> 20} MiB"


class TooLarge(Exception):
    """The state has more keys or bytes than it may have. The member can't go on."""


class KeyValues:
    """The map. Changes in another form are ignored. Raises TooLarge."""

    def __init__(self) -> None:
        self.values: dict[bytes, bytes] = {}
        self._removed: BoundedDict[bytes, None] = BoundedDict(_MOST_REMOVED)
        self._bytes = 0

    def apply(self, change: bytes) -> None:
        match change.split(_SEPARATOR):
            case [b"ADD", key, value, *_]:
                self._take_out(key)
                self.values[key] = value
                self._bytes += len(key) + len(value)
                self._removed.pop(key, None)
                if self._bytes > MOST_BYTES or len(self.values) > MOST_KEYS:
                    raise TooLarge(_TOO_LARGE)
            case [b"RM", key, *_]:
                self._take_out(key)
                self._removed[key] = None

    def _take_out(self, key: bytes) -> None:
        if (value := self.values.pop(key, None)) is not None:
            self._bytes -= len(key) + len(value)

    def snapshot(self) -> bytes:
        return b"".join(part + _SEPARATOR for key in sorted(self.values) for part in (key, self.values[key]))

    def install(self, snapshot: bytes) -> None:
        if snapshot.count(_SEPARATOR) > 2 * MOST_KEYS:
            raise ValueError(_TOO_LARGE)
        *parts, rest = snapshot.split(_SEPARATOR)
        if rest or len(parts) % 2:
            raise ValueError("this is no list of keys and values")
        values = dict(zip(parts[::2], parts[1::2], strict=True))
        size = sum(len(key) + len(value) for key, value in values.items())
        if size > MOST_BYTES:
            raise ValueError(_TOO_LARGE)
        for key in self.values.keys() - values.keys():
            self._removed[key] = None
        for key in values:
            self._removed.pop(key, None)
        self.values, self._bytes = values, size

    def removals(self) -> tuple[bytes, ...]:
        return tuple(map(removal, self._removed))


def addition(key: bytes, value: bytes) -> bytes:
    """The change that sets a key. Raises ValueError if the program could not tell them apart."""
    return _SEPARATOR.join((b"ADD", _checked(key), _checked(value)))


def removal(key: bytes) -> bytes:
    """The change that removes a key. Raises ValueError as `addition` does."""
    return _SEPARATOR.join((b"RM", _checked(key), b""))


def _checked(text: bytes) -> bytes:
    if _SEPARATOR in text:
        raise ValueError("keys and values of this group can't have the sign U+00D7")
    return text
