"""Cached Debian roots, in which apt and pip find packages as they do on this host.

The booted tests and `tools/package` both use it, the latter without `.venv`: it imports the standard library only.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import platform
import re
import shutil
import stat
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "l2sync"
_FRUGAL = ('APT::Get::Assume-Yes "true";', 'APT::Keep-Downloaded-Packages "false";', 'Acquire::GzipIndexes "true";')
_LISTED = "deb $(REPO_URI) $(RELEASE) $(COMPONENT)"
_KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"
PYTHON_PREFIX = "/opt/python"
_MOUNTS = "/mnt"
"""Below it a root sees this host's directories that pip is set up to look in."""


class BootstrapError(Exception):
    """No root could be made."""


def cached_root(suite: str, packages: Sequence[str]) -> Path:
    """A minimal Debian with these packages, as the lower layer of an overlay. Made when it is missing (20 to 60 s)."""
    include = ",".join(sorted(packages))
    root = CACHE / f"debian-{suite}-{hashlib.sha256(include.encode()).hexdigest()[:8]}"
    if not root.exists():
        CACHE.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix=f".{root.name}-", dir=CACHE) as made:
            bootstrap(suite, packages, Path(made, "root"))
            with contextlib.suppress(OSError):  # another run was faster
                os.rename(f"{made}/root", root)
    return root


def bootstrap(suite: str, packages: Sequence[str], root: Path) -> None:
    """Install a minimal Debian with these packages in a new directory."""
    options = ["--variant=minbase", f"--include={','.join(packages)}", "--dpkgopt=force-unsafe-io", "--quiet"]
    options += [f"--aptopt={proxy}" for proxy in _apt_proxies()]
    command = ["mmdebstrap", *options, suite, str(root), "-"]
    done = subprocess.run(command, input=apt_sources(suite), capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise BootstrapError(f"mmdebstrap could not make a root of Debian {suite}:\n{done.stderr[-2000:]}")


def apt_sources(suite: str) -> str:
    """Debian's archive as this host reaches it, in the lines of a sources.list."""
    system = platform.freedesktop_os_release()
    here = system.get("VERSION_CODENAME", suite)
    command = ["apt-get", "indextargets", "--format", _LISTED, "Created-By: Packages", "Origin: Debian"]
    listed = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    lines = {re.sub(rf"\b{here}\b", suite, line) for line in listed.splitlines()}
    if lines:
        return "\n".join(sorted(lines)) + "\n"
    if system["ID"] == "debian":  # it may be meant to use a mirror
        raise BootstrapError("this host knows no source of Debian packages: run apt-get update")
    return default_sources(suite)


def default_sources(suite: str) -> str:
    """Debian's own archive. The lines name the keyring, which apt on Ubuntu does not trust by itself."""
    archive = f"deb [signed-by={_KEYRING}] http://deb.debian.org/debian"
    return f"{archive} {suite} main\n{archive}-security {suite}-security main\n"


def configure_sources(root: Path) -> dict[str, str]:
    """Set up apt and pip in a root. Returns the paths of this host to mount there, with their mount points."""
    (root / "etc/apt/apt.conf.d/90host").write_text("\n".join([*_apt_proxies(), *_FRUGAL]) + "\n")
    shutil.copy("/etc/resolv.conf", root / "etc/resolv.conf")
    options, mounts = _pip_options()
    (root / "etc/pip.conf").write_text("\n".join(["[global]", *options]) + "\n")
    return mounts


def lend_python(root: Path) -> dict[str, str]:
    """Link this Python into a root's /usr/local/bin, as Debian has none so recent. Returns as `configure_sources`."""
    prefix, name = Path(sys.base_prefix).resolve(), "python{}.{}".format(*sys.version_info)
    if prefix in (Path("/usr"), Path("/usr/local")):
        raise BootstrapError(f"{name} has no directory of its own: name another one in L2SYNC_PYTHON")
    link = root / "usr/local/bin" / name
    link.parent.mkdir(parents=True, exist_ok=True)
    link.unlink(missing_ok=True)
    link.symlink_to(f"{PYTHON_PREFIX}/bin/{name}")
    return {str(_unwritable_by_group(prefix)): PYTHON_PREFIX}


def _unwritable_by_group(prefix: Path) -> Path:
    """This Python, or a cached copy. conda's files are group-writable, and `service install` refuses such code."""
    if not (status := Path(sys.executable).stat()).st_mode & stat.S_IWGRP:
        return prefix
    copy = CACHE / f"python-{hashlib.sha256(f'{prefix} {status.st_mtime_ns}'.encode()).hexdigest()[:8]}"
    if not copy.exists():
        CACHE.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix=f".{copy.name}-", dir=CACHE) as made:
            subprocess.run(["cp", "-a", prefix, f"{made}/python"], check=True)
            subprocess.run(["chmod", "-R", "go-w", f"{made}/python"], check=True)
            with contextlib.suppress(OSError):  # another run was faster
                os.rename(f"{made}/python", copy)
    return copy


def _apt_proxies() -> list[str]:
    settings = subprocess.run(["apt-config", "dump", "Acquire"], capture_output=True, text=True, check=True).stdout
    return [line for line in settings.splitlines() if re.search(r"::proxy\b", line, re.IGNORECASE)]


def _pip_options() -> tuple[list[str], dict[str, str]]:
    """How pip is set up here, with local paths as a root sees them; and the mounts for these."""
    listed = subprocess.run([sys.executable, "-m", "pip", "config", "list"], capture_output=True, text=True, check=True)
    options: dict[str, str] = {}
    mounts = {}
    for key, value in re.findall(r"^[^.]+\.([\w-]+)='(.*)'$", listed.stdout, re.MULTILINE):  # the strongest first
        words = re.split(r"(?:\s|\\n)+", value.strip())
        for number, word in enumerate(words):
            path = word.removeprefix("file://")
            if path.startswith("/") and os.path.exists(path):
                seen = path if path == word else os.path.dirname(path)  # an index may lead to files beside it
                mounts[seen] = _MOUNTS + seen
                words[number] = word.replace(path, _MOUNTS + path)
        options.setdefault(key, " ".join(words))
    return [f"{key} = {value}" for key, value in options.items()], dict(sorted(mounts.items()))
