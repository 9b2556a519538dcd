"""The lock files: what is installed is named with its hashes, and is what setup.cfg asks for."""

from __future__ import annotations

import configparser
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
LOCKS = {
    "requirements.lock": (),
    "requirements-gate.lock": ("gate",),
    "requirements-dev.lock": ("dev", "bench", "gate"),
    "requirements-fuzz.lock": ("fuzz",),
    "requirements-docs.lock": ("docs",),
}


def locked(name: str) -> dict[str, tuple[str, int]]:
    """Each package's version, and how many hashes it has."""
    text = (ROOT / name).read_text().replace("\\\n", " ")
    lines = [line for line in text.splitlines() if line.strip() and not line.lstrip().startswith("#")]
    found = {}
    for line in lines:
        pin, *options = line.split()
        ((package, version),) = re.findall(r"^([a-z0-9-]+)==([0-9a-z.]+)$", pin)
        assert all(re.fullmatch(r"--hash=sha256:[0-9a-f]{64}", option) for option in options), line[:100]
        found[package] = (version, len(options))
    return found


def wanted(extras: tuple[str, ...]) -> dict[str, str]:
    """Each package that setup.cfg asks for, and the least version."""
    config = configparser.ConfigParser()
    config.read(ROOT / "setup.cfg")
    lines = config["options"]["install_requires"].split("\n")
    for extra in extras:
        lines += config["options.extras_require"][extra].split("\n")
    pairs = (line.split(",")[0].split(">=") for line in lines if line and not line.startswith("#"))
    return {name.replace("_", "-").lower(): least for name, least in pairs}


def numbers(version: str) -> tuple[int, ...]:
    return tuple(int(part) for part in re.findall(r"\d+", version))


@pytest.mark.parametrize("name", LOCKS)
def test_a_lock_file_has_every_package_with_its_hashes(name: str) -> None:
    have = locked(name)
    assert all(hashes for _, hashes in have.values())
    for package, least in wanted(LOCKS[name]).items():
        assert numbers(have[package][0]) >= numbers(least), package


def test_developers_have_what_users_have() -> None:
    users = locked("requirements.lock")
    assert "setuptools" in users, "what builds the project is locked as well"
    for name in ("requirements-dev.lock", "requirements-fuzz.lock"):
        have = locked(name)
        assert {package: have[package] for package in users if package in have} == {
            package: pin for package, pin in users.items() if package in have
        }
        assert set(users) - set(have) <= {"setuptools"}


@pytest.mark.parametrize("name", LOCKS)
def test_a_lock_file_names_no_place(name: str) -> None:
    assert not re.search(r"://|--(extra-)?index-url|--find-links|--trusted-host", (ROOT / name).read_text())


def test_nothing_is_installed_past_the_lock_files() -> None:
    places = ("README.md", "docs/install.md", "docs/upgrade.md", "tools/prepare", "tools/fuzz", "tools/test")
    texts = {place: (ROOT / place).read_text() for place in places}
    for place, text in texts.items():
        for line in re.findall(r".*(?:pip|/python\" -m pip) install\b.*", text):
            assert "--require-hashes" in line or "--no-deps" in line or '"${options[@]}"' in line, (place, line)
    assert "--require-hashes" in texts["tools/prepare"]
    assert "--require-hashes" in (ROOT / "debian/bundle.py").read_text()


def test_no_message_advises_an_install_past_the_lock_files() -> None:
    for source in (ROOT / "l2sync").rglob("*.py"):
        for line in re.findall(r".*pip install.*", source.read_text()):
            assert "--require-hashes" in line, (source, line)
            assert all(hashes for _, hashes in locked(re.search(r"requirements[\w-]*\.lock", line)[0]).values())
