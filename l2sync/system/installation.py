"""This copy of l2sync: where it came from, and the command that adds an extra to it."""

from __future__ import annotations

import json
import shlex
import sys
import tomllib
from contextlib import suppress
from dataclasses import dataclass
from importlib import metadata
from importlib.util import find_spec
from pathlib import Path
from typing import Literal
from urllib.parse import unquote, urlsplit

from .shared_files import shared_directory

Extra = Literal["gate", "sasl"]

DEB_PREFIX = Path("/usr/lib/l2sync")
"""The virtual environment of the Debian package."""
BUILD_PACKAGES = "build-essential python3-dev libssl-dev libisal-dev"
"""The Debian packages that building the C module needs."""
_PIPX_HOMES = (".local/share/pipx", ".local/pipx")
_UV_TOOLS = ".local/share/uv/tools"


@dataclass(frozen=True, slots=True)
class Installation:
    """A Python environment with l2sync in it.

    ``installer``: as in the file INSTALLER. ``direct_url``: the text of direct_url.json (PEP 610), or empty.
    """

    prefix: Path
    python: str
    installer: str
    direct_url: str
    has_pip: bool
    has_setuptools: bool

    @classmethod
    def current(cls) -> Installation:
        """The one that is running."""
        installer = direct_url = ""
        with suppress(metadata.PackageNotFoundError, OSError):
            found = metadata.distribution("l2sync")
            installer, direct_url = found.read_text("INSTALLER") or "", found.read_text("direct_url.json") or ""
        has_pip, has_setuptools = (find_spec(name) is not None for name in ("pip", "setuptools"))
        return cls(Path(sys.prefix), sys.executable, installer.strip(), direct_url, has_pip, has_setuptools)

    def source(self) -> str | None:
        """The URL of the wheel, sdist, checkout or repository. None: it is unknown, or that file is gone."""
        try:
            origin = json.loads(self.direct_url)
            url, vcs = str(origin["url"]), origin.get("vcs_info")
            parts = urlsplit(url)
            if parts.scheme == "file" and not Path(unquote(parts.path)).exists():
                return None
            if vcs:
                url = f"{vcs['vcs']}+{url}" + (f"@{vcs['requested_revision']}" if "requested_revision" in vcs else "")
            return url + (f"#subdirectory={origin['subdirectory']}" if "subdirectory" in origin else "")
        except ValueError, LookupError, TypeError, OSError:
            return None

    def install_command(self, extra: Extra) -> str:
        """The shell command that adds an extra. It never asks an index for `l2sync`: that name on PyPI is not ours."""
        if self.prefix == DEB_PREFIX and extra == "gate":
            return "apt install --reinstall ./l2sync_*.deb"
        return self._tool_command(extra) or self._locked_command(extra)

    def _tool_command(self, extra: Extra) -> str | None:
        """For pipx and `uv tool`, which keep an extra through upgrades only if they have installed it themselves."""
        if (source := self.source()) is None or self.prefix.name != "l2sync":
            return None
        requirement = f"l2sync[{'gate' if extra == 'gate' else 'gate,sasl'}] @ {source}"
        if (self.prefix / "pipx_metadata.json").exists():
            home = _variable("PIPX_HOME", self.prefix.parent.parent, *_PIPX_HOMES)
            return home + shlex.join(["pipx", "install", "--force", requirement])
        try:
            receipt = tomllib.loads((self.prefix / "uv-receipt.toml").read_text())["tool"]
            programs = Path(receipt["entrypoints"][0]["install-path"]).parent
        except OSError, ValueError, LookupError:
            return None
        places = _variable("UV_TOOL_DIR", self.prefix.parent, _UV_TOOLS)
        places += _variable("UV_TOOL_BIN_DIR", programs, ".local/bin")
        python = ["--python", str(receipt["python"])] if "python" in receipt else []
        return places + shlex.join(["uv", "tool", "install", *python, requirement])

    def _locked_command(self, extra: Extra) -> str:
        """Installs the extra's lock file, which does not name l2sync itself."""
        if self.has_pip:
            pip = [self.python, "-m", "pip", "install"]
        elif self.installer == "uv":
            pip = ["uv", "pip", "install", "--python", self.python]
        else:
            pip = ["pip", "--python", self.python, "install"]
        # pure-sasl has no wheel, and an isolated build fetches a setuptools that is not locked.
        build = ["--no-build-isolation"] if extra == "sasl" and self.has_setuptools else []
        lock = shared_directory() / f"requirements-{extra}.lock"
        return shlex.join([*pip, "--require-hashes", *build, "-r", str(lock)])


def _variable(name: str, directory: Path, *defaults: str) -> str:
    """The assignment by which a tool finds a directory; empty if that is a default one, in the user's home."""
    with suppress(RuntimeError):
        if any(directory == Path.home() / default for default in defaults):
            return ""
    return f"{name}={shlex.quote(str(directory))} "
