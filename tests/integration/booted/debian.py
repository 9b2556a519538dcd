"""A fresh Debian root, made once and kept, and what it takes from this host to install packages: its sources."""

from __future__ import annotations

import contextlib
import os
import platform
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

SUITE = os.environ.get("L2SYNC_SUITE", "bookworm")
"""The Debian that docs/install.md is tried on."""
_PACKAGES = "systemd-sysv,iproute2"
"""What a host has that boots and has an interface; all else is for the manual to name."""
_FRUGAL = ('APT::Get::Assume-Yes "true";', 'APT::Keep-Downloaded-Packages "false";', 'Acquire::GzipIndexes "true";')
_LISTED = "deb $(REPO_URI) $(RELEASE) $(COMPONENT)"
_LENT = "/mnt"
"""Below it the machine sees this host's directories that pip is set up to look in."""


def fresh_root() -> Path:
    """The root of a minimal Debian, to lie under others' changes; made when it is missing (20 s)."""
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "l2sync"
    root = cache / f"debian-{SUITE}"
    if not root.exists():
        cache.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix=f".{root.name}-", dir=cache) as made:
            command = [
                "mmdebstrap",
                "--variant=minbase",
                f"--include={_PACKAGES}",
                "--quiet",
                SUITE,
                f"{made}/root",
                "-",
            ]
            done = subprocess.run(command, input=apt_sources(), capture_output=True, text=True, check=False)
            assert done.returncode == 0, f"no Debian root could be made:\n{done.stderr[-2000:]}"
            with contextlib.suppress(OSError):  # another run was faster
                os.rename(f"{made}/root", root)
    return root


def apt_sources() -> str:
    """Debian's archive as this host reaches it, in the lines of a sources.list."""
    here = platform.freedesktop_os_release()["VERSION_CODENAME"]
    command = ["apt-get", "indextargets", "--format", _LISTED, "Created-By: Packages", "Origin: Debian"]
    told = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    lines = {re.sub(rf"\b{here}\b", SUITE, line) for line in told.splitlines()}
    assert lines, "this host knows no source of Debian packages: apt-get update"
    return "\n".join(sorted(lines)) + "\n"


def set_up_sources(root: Path) -> list[str]:
    """Have apt and pip in the root find packages as they are found here; the options by which nspawn lends the rest."""
    (root / "etc/apt/sources.list").write_text(apt_sources())
    settings = subprocess.run(["apt-config", "dump", "Acquire"], capture_output=True, text=True, check=True).stdout
    proxies = [line for line in settings.splitlines() if re.search(r"::proxy\b", line, re.IGNORECASE)]
    (root / "etc/apt/apt.conf.d/90host").write_text("\n".join([*proxies, *_FRUGAL]) + "\n")
    shutil.copy("/etc/resolv.conf", root / "etc/resolv.conf")
    options, lent = _pip_options()
    (root / "etc/pip.conf").write_text("\n".join(["[global]", *options]) + "\n")
    return lent


def _pip_options() -> tuple[list[str], list[str]]:
    """How pip is set up here, with local places where the machine sees them; and nspawn's options for these."""
    told = subprocess.run([sys.executable, "-m", "pip", "config", "list"], capture_output=True, text=True, check=True)
    options: dict[str, str] = {}
    lent = set()
    for key, value in re.findall(r"^[^.]+\.([\w-]+)='(.*)'$", told.stdout, re.MULTILINE):  # the strongest first
        words = re.split(r"(?:\s|\\n)+", value.strip())
        for number, word in enumerate(words):
            place = word.removeprefix("file://")
            if place.startswith("/") and os.path.exists(place):
                seen = place if place == word else os.path.dirname(place)  # an index may lead to files beside it
                lent.add(f"--bind-ro={seen}:{_LENT}{seen}")
                words[number] = word.replace(place, _LENT + place)
        options.setdefault(key, " ".join(words))
    return [f"{key} = {value}" for key, value in options.items()], sorted(lent)
