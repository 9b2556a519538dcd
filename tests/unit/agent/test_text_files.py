"""Files that people write mean the same however they were saved, and no file can hang or crash their reader."""

from __future__ import annotations

import os
import subprocess
import tomllib
from collections.abc import Callable
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from l2sync.agent.config.errors import ConfigError
from l2sync.agent.config.file import load_config
from l2sync.agent.config.table_reader import MAX_FAULTS
from l2sync.agent.config.toml_text import parse_toml
from l2sync.agent.host.key_file import read_keys
from l2sync.bridge.settings import OverlaySettings
from l2sync.gate.http.settings import HttpSettings
from l2sync.modtree.patterns import read_patterns
from l2sync.store.ignore.ignore_file import IgnoreFile
from l2sync.system.settings import SettingsError
from l2sync.system.text_file import MAX_BYTES, TextFileError, read_text_file

CONFIG = """\
# Zürich's "web" [
[cluster]
name = "web"  # café
key_file = "/k"
interface = "eth0"
[[tree]]
name = "www"
path = '/srv/www'
"""
TOKEN = "0123456789abcdef" * 2
ENCODINGS: dict[str, Callable[[str], bytes]] = {
    "plain": str.encode,
    "BOM": lambda text: text.encode("utf-8-sig"),
    "two BOMs": lambda text: f"\ufeff{text}".encode("utf-8-sig"),
    "CRLF": lambda text: text.replace("\n", "\r\n").encode(),
    "CR": lambda text: text.replace("\n", "\r").encode(),
    "BOM and CR": lambda text: text.replace("\n", "\r").encode("utf-8-sig"),
    "PowerShell": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "UTF-16BE": lambda text: f"\ufeff{text}".encode("utf-16-be"),
    "UTF-16 without BOM": lambda text: text.encode("utf-16-le"),
    "UTF-32": lambda text: text.encode("utf-32"),
    "Windows-1252": lambda text: text.encode("cp1252"),
}
PASTED: dict[str, Callable[[str], bytes]] = {
    "no-break spaces": lambda text: text.replace(" ", "\xa0").replace("\n", "\xa0\n").encode(),
    "no-break spaces in Windows-1252": lambda text: text.replace(" ", "\xa0").replace("\n", "\xa0\n").encode("cp1252"),
    "zero-width spaces": lambda text: text.replace("\n", "\u200b\n").encode(),
}


def token(file: Path) -> str | None:
    return HttpSettings(token_file=str(file)).token()


def password(file: Path) -> str:
    return OverlaySettings(coordinator="zookeeper", zookeeper_user="u", zookeeper_password_file=str(file)).password()


def tls(file: Path) -> object:
    return HttpSettings(certificate=str(file), key=str(file)).client_tls()


def saved(directory: Path, content: bytes, name: str = "file") -> Path:
    (directory / name).write_bytes(content)
    (directory / name).chmod(0o600)
    return directory / name


@pytest.mark.parametrize("form", ENCODINGS | PASTED)
def test_configuration_key_and_token_mean_the_same_in_each_form(tmp_path: Path, form: str) -> None:
    encode = (ENCODINGS | PASTED)[form]
    clean = load_config(saved(tmp_path, CONFIG.encode()))
    assert load_config(saved(tmp_path, encode(CONFIG))) == clean
    assert read_keys(saved(tmp_path, encode(f"# clé de René\n7 {'ab' * 32}\n"))) == {7: b"\xab" * 32}
    assert token(saved(tmp_path, encode(f"{TOKEN}\n"))) == TOKEN


@pytest.mark.parametrize("form", ENCODINGS)
def test_password_and_ignore_file_mean_the_same_in_each_encoding(tmp_path: Path, form: str) -> None:
    assert password(saved(tmp_path, ENCODINGS[form]("open sesame\n"))) == "open sesame"
    file = ignore_file(tmp_path, ENCODINGS[form]("*.secret\n# privé\ncache/\n"))
    assert [one.line for one in read_patterns(file.text)[0]] == [b"*.secret", b"cache/"]


def ignore_file(directory: Path, content: bytes, file: IgnoreFile | None = None) -> IgnoreFile:
    saved(directory, content, ".l2syncignore")
    file, descriptor = file or IgnoreFile("any"), os.open(directory, os.O_RDONLY)
    try:
        file.refresh(descriptor)
    finally:
        os.close(descriptor)
    return file


def test_an_ignore_file_keeps_the_bytes_of_names_and_its_last_valid_patterns(tmp_path: Path) -> None:
    file = ignore_file(tmp_path, b"Icon\r\r\ncaf\xe9\n")
    assert "save it as UTF-8" in (ignore_file(tmp_path, b"\xff\xfea", file).trouble or "")
    assert [one.line for one in read_patterns(file.text)[0]] == [b"Icon\r", b"caf\xe9"]


@pytest.mark.parametrize("read", [load_config, read_keys, token, password, tls])
def test_devices_silent_pipes_and_huge_files_are_refused(tmp_path, read, monkeypatch) -> None:
    monkeypatch.setattr("l2sync.system.text_file.PIPE_TIMEOUT_S", 0.01)
    os.mkfifo(tmp_path / "fifo")
    with pytest.raises((ConfigError, SettingsError), match="it is a pipe that its writer has not closed"):
        read(tmp_path / "fifo")
    for path in (Path("/dev/zero"), tmp_path):
        with pytest.raises((ConfigError, SettingsError), match="it is not a regular file"):
            read(path)
    os.truncate(saved(tmp_path, b""), MAX_BYTES + 1)
    with pytest.raises((ConfigError, SettingsError), match="it is larger than 1 MiB"):
        read(tmp_path / "file")


def test_a_pipe_is_read_like_a_file() -> None:
    with subprocess.Popen(["echo", "[cluster]"], stdout=subprocess.PIPE) as writer:
        writer.wait()
        assert read_text_file(f"/dev/fd/{writer.stdout.fileno()}").text == "[cluster]\n"
    with subprocess.Popen(["yes"], stdout=subprocess.PIPE) as writer, pytest.raises(TextFileError, match="larger"):
        read_text_file(f"/dev/fd/{writer.stdout.fileno()}")


@pytest.mark.parametrize(
    ("line", "message"),
    [
        (b"a = " + b"[" * 600 + b"]" * 600, "line 9 is nested more than 32 levels deep"),
        (b"a = " + b"{a=" * 600, "line 9 is nested more than 32 levels deep"),
        (b"a." * 100_000 + b"a = 1", "line 9 is nested more than 32 levels deep"),
        (b"[" + b'"a".' * 100_000 + b"a]", "line 9 is nested more than 32 levels deep"),
        (b"rescan_s = " + b"9" * 5000, "line 9 has a number of more than 100 digits"),
        (b"rescan_s = 0x" + b"f_" * 5000, "line 9 has a number of more than 100 digits"),
        (b'a = "' + b'\\"' * 50_000, "it is not TOML"),
        (b'ignore = [\n"caf\xe9"]', "line 10 is not UTF-8 text; save the file as UTF-8"),
        ("watch = \u201cauto\u201d".encode(), r"line 9 is not TOML: it has U\+201C \(left double quotation mark\)"),
        (b"; a comment", r"U\+003B \(semicolon\) outside quotes; .* begin comments with #"),
        (b"[cluster]", "move its keys into the first table of that name"),
    ],
    ids=lambda value: ascii(value[:16]),
)
def test_what_cannot_be_read_is_refused_with_its_cause(tmp_path: Path, line: bytes, message: str) -> None:
    with pytest.raises(ConfigError, match=message):
        load_config(saved(tmp_path, CONFIG.encode() + line))


def test_reading_stops_after_many_faults(tmp_path: Path) -> None:
    with pytest.raises(ConfigError) as caught:
        load_config(saved(tmp_path, b"".join(b"key%d = 1\n" % number for number in range(1000))))
    assert len(caught.value.faults) == MAX_FAULTS


@given(
    st.sampled_from(['"', "'", '"""', "'''"]),
    st.lists(st.sampled_from([*"\"'\\\n#\xa0é", "[" * 40, "." * 40, "9" * 200]), max_size=8),
)
def test_strings_are_read_as_toml_defines_them(quote: str, pieces: list[str]) -> None:
    text = f"a = {quote}{''.join(pieces)}{quote}\nb = '\xa0'"
    try:
        expected = tomllib.loads(text)
    except tomllib.TOMLDecodeError:
        return
    assert parse_toml(text, "file") == expected
