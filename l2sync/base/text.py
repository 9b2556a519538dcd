"""Decodes text that people write, however their editor has saved it."""

from __future__ import annotations

import codecs
import re

_WIDE_BOMS = (
    (codecs.BOM_UTF32_LE, "utf-32-le"),  # begins like that of UTF-16
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)


def to_utf8(data: bytes) -> bytes:
    """Convert UTF-16 and UTF-32 to UTF-8, and remove byte order marks from the start. Other bytes stay as they are.

    Raises ValueError if the data begins like one of these encodings, but is not valid in it.
    """
    if (encoding := wide_encoding(data)) is not None:
        try:
            data = data.decode(encoding).encode()
        except UnicodeDecodeError:
            raise ValueError(f"it begins like {encoding[:6].upper()}, but does not go on like it") from None
    return re.sub(rb"\A(?:\xef\xbb\xbf)+", b"", data)


def wide_encoding(data: bytes) -> str | None:
    """The codec of a text in UTF-16 or UTF-32; None for any other."""
    for mark, encoding in _WIDE_BOMS:
        if data.startswith(mark):
            return encoding
    # Without a mark, the zero bytes of the first two characters show the byte order, as in RFC 4627, section 3.
    if re.match(rb"[^\0]\0[^\0]\0", data):
        return "utf-16-le"
    return "utf-16-be" if re.match(rb"\0[^\0]\0[^\0]", data) else None


def decode_text(data: bytes) -> str:
    """Decode a text file, and end its lines with LF. Raises ValueError as `to_utf8` does.

    Bytes of legacy encodings become lone surrogates (PEP 383). They do no harm in a comment. Elsewhere their meaning
    would be a guess, so the caller refuses them: see `is_unicode`.
    """
    return to_utf8(data).decode(errors="surrogateescape").replace("\r\n", "\n").replace("\r", "\n")


def is_unicode(text: str) -> bool:
    """Whether all of a text from `decode_text` could be decoded."""
    return re.search("[\udc80-\udcff]", text) is None


def plain_spaces(text: str) -> str:
    """Replace no-break, zero-width and other typographic spaces, which come with pasted text, by plain ones."""
    return re.sub("[\xa0\udca0\u2000-\u200b\u202f\u205f\u2060\u3000\ufeff]", " ", text)
