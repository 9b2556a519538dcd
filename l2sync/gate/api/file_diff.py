"""Compares two versions of a file: their attributes, and their text as a unified diff."""

from __future__ import annotations

import codecs
from typing import Literal

import msgspec
import trio

from l2sync.base.display_path import display_path
from l2sync.base.error_text import reason_of
from l2sync.base.text import to_utf8, wide_encoding
from l2sync.process.memfd import memfd_create
from l2sync.schema.browse import FileContent

from .errors import Refused

MAX_LINES = 2000
TIMEOUT_S = 20.0


class AttributeChange(msgspec.Struct, frozen=True):
    """An attribute that differs between the current version and the other one, such as a conflict copy."""

    name: str
    current: str
    copy: str


class FileDiff(msgspec.Struct, frozen=True):
    """What would change if a conflict copy or an earlier version replaced a file.

    ``content``: "text" has the ``lines`` of a unified diff, without the last ``omitted`` ones. Line endings and
    encodings count as attributes. "private": not every user of the host may read both. "large": one exceeds 1 MiB.
    """

    attributes: tuple[AttributeChange, ...]
    content: Literal["text", "same", "binary", "private", "large"]
    lines: tuple[str, ...] = ()
    omitted: int = 0


async def compare(current: FileContent, copy: FileContent) -> FileDiff:
    """The differences between two versions. Raises Refused."""
    attributes = _changes(current.attributes, copy.attributes)
    if withheld := current.withheld or copy.withheld:
        return FileDiff(attributes, withheld)
    if current.content == copy.content:
        return FileDiff(attributes, "same")
    old, new = as_text(current.content), as_text(copy.content)
    if old is None or new is None:
        return FileDiff(attributes, "binary")
    if old and new:
        attributes += _changes(_text_format(current.content, old), _text_format(copy.content, new))
    lines = await _unified_diff(old.replace(b"\r\n", b"\n"), new.replace(b"\r\n", b"\n"))
    *shown, rest = lines.split(b"\n", MAX_LINES + 2)
    del shown[:2]  # these name the files
    return FileDiff(attributes, "text", tuple(map(display_path, shown)), rest.count(b"\n"))


def as_text(content: bytes) -> bytes | None:
    """Content without a byte order mark, and in UTF-8 if it was in UTF-16 or UTF-32; None if it is binary."""
    try:
        text = to_utf8(content)
    except ValueError:
        return None
    return None if b"\0" in text else text


def _changes(old: dict[str, str], new: dict[str, str]) -> tuple[AttributeChange, ...]:
    changes = (AttributeChange(name, old.get(name, "none"), new.get(name, "none")) for name in old | new)
    return tuple(one for one in changes if one.current != one.copy)


def _text_format(content: bytes, text: bytes) -> dict[str, str]:
    crlf = text.count(b"\r\n")
    return {
        "line endings": "LF" if not crlf else "CRLF" if crlf == text.count(b"\n") else "mixed",
        "encoding": wide_encoding(content) or ("utf-8 with BOM" if content.startswith(codecs.BOM_UTF8) else "plain"),
    }


async def _unified_diff(old: bytes, new: bytes) -> bytes:
    """The output of diff(1). Unlike difflib, it can be ended, and holds no GIL while workloads' leases are due."""
    try:
        with open(memfd_create("diff"), "wb") as file, trio.fail_after(TIMEOUT_S):  # noqa: ASYNC230
            file.write(old)
            file.flush()
            command = ["diff", "-a", "-u", f"/proc/self/fd/{file.fileno()}", "-"]
            done = await trio.run_process(
                command, stdin=new, capture_stdout=True, check=False, pass_fds=[file.fileno()]
            )
    except OSError as error:
        raise Refused(503, "no_diff", f"the program diff cannot be run: {reason_of(error)}") from None
    except trio.TooSlowError:
        raise Refused(409, "timeout", "the comparison takes too long: use l2sync conflicts --diff") from None
    if done.returncode not in (0, 1):
        raise Refused(503, "no_diff", f"diff could not compare the files (exit status {done.returncode})")
    return done.stdout
