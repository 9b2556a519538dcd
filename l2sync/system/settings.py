"""Errors in the settings of gate, bridge and witness, and readers of the files and addresses that they name."""

from __future__ import annotations

from l2sync.base.addresses import is_ip

from .text_file import TextFileError, read_text_file


class SettingsError(Exception):
    """The service can't run with these settings. The text says what to set."""


class SettingsFileError(SettingsError):
    """The file that the setting ``key`` names can't be used. ``reason`` begins with its path."""

    def __init__(self, key: str, file: str, reason: str, remedy: str) -> None:
        self.key, self.reason, self.remedy = key, f"{file}: {reason}", remedy
        super().__init__(f"{self.reason}; {remedy}")


def read_named_file(key: str, file: str) -> str:
    """The text of the file that the setting ``key`` names. Raises SettingsFileError."""
    try:
        return read_text_file(file).text
    except TextFileError as error:
        raise SettingsFileError(key, file, error.reason, error.remedy) from None


def split_address(address: str) -> tuple[str, int]:
    """Split an IP address and a port, such as 127.0.0.1:10000 or [::1]:10000. Raises SettingsError."""
    host, _, port = address.rpartition(":")
    host = host.removeprefix("[").removesuffix("]")
    if not is_ip(host) or not port.isascii() or not port.isdecimal() or int(port) > 65535:
        raise SettingsError(f"{address} is not an IP address with a port")
    return host, int(port)
