"""The diff of a conflict."""

from __future__ import annotations

import pytest

from l2sync.gate.api.file_diff import MAX_LINES, AttributeChange, FileDiff, compare
from l2sync.schema.browse import FileContent


async def diff(old: bytes, new: bytes) -> FileDiff:
    return await compare(FileContent(content=old), FileContent(content=new))


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-32"])
async def test_encoding_and_line_endings_do_not_hide_the_changed_line(encoding: str) -> None:
    found = await diff("ä\nb\n".encode(), "ä\r\nc\r\n".encode(encoding))
    assert found.lines == ("@@ -1,2 +1,2 @@", " ä", "-b", "+c")
    assert [one.name for one in found.attributes] == ["line endings", "encoding"]


async def test_a_legacy_encoding_is_still_text() -> None:
    assert (await diff(b"\xe4\n", b"\xf6\n")).lines[1:] == (r"-\xe4", r"+\xf6")


@pytest.mark.parametrize("content", [b"\x89PNG\0\0", b"\xff\xfe\x01"])
async def test_binary_content_is_only_compared(content: bytes) -> None:
    assert await diff(b"text", content) == FileDiff((), "binary")
    assert await diff(content, content) == FileDiff((), "same")


async def test_a_long_diff_is_cut() -> None:
    found = await diff(b"", b"line\n" * (MAX_LINES + 9))
    assert (len(found.lines), found.omitted) == (MAX_LINES, 10)


async def test_one_private_version_hides_both() -> None:
    found = await compare(FileContent({"mode": "0600"}, withheld="private"), FileContent({"mode": "0644"}, b"text"))
    assert found == FileDiff((AttributeChange("mode", "0600", "0644"),), "private")
