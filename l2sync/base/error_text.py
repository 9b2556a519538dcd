"""Exceptions as text for people."""

from __future__ import annotations


def reason_of(error: BaseException) -> str:
    """An error in words, never empty: many exceptions, such as time-outs, have no message. Of a group, all members."""
    if isinstance(error, BaseExceptionGroup):
        return "; ".join(map(reason_of, error.exceptions))
    return str(error) or type(error).__name__
