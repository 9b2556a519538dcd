"""Estimates whether the token that the hosts share can be guessed."""

from __future__ import annotations

import re

MIN_BITS = 80
_HEX = re.compile(r"[0-9a-fA-F-]+")
_WORD = re.compile(r"[A-Z]?[a-z]{3,}|[A-Z]{4,}")
_BITS_IN_WORDS = 2


def is_weak(token: str) -> bool:
    """Whether a token is short, repetitive or made of words. No estimate can show that one is random."""
    is_hex = _HEX.fullmatch(token) is not None
    bits = [3 if token.isdecimal() else 4 if is_hex else 5] * len(token)
    for word in () if is_hex else _WORD.finditer(token):
        bits[word.start() : word.end()] = [_BITS_IN_WORDS] * len(word[0])
    seen: set[str] = set()
    for at in range(2, len(token)):
        trigram = token[at - 2 : at + 1]
        first, second, third = map(ord, trigram)
        if trigram in seen or (third - second == second - first and abs(third - second) <= 1):
            bits[at] = 0
        seen.add(trigram)
    return sum(bits) < MIN_BITS
