"""Builds /usr/lib/l2sync: one virtual environment that runs on several Pythons. Usage: bundle.py STAGE PYTHON...

All Pythons share one package directory. That is sound because an extension module has its Python's version in its name,
or uses the stable ABI, and all other files of a release's wheels are equal. The build fails where that does not hold.
"""

from __future__ import annotations

import filecmp
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from importlib.metadata import Distribution, distributions
from pathlib import Path

PREFIX = Path("/usr/lib/l2sync")
BUILD = Path("build").resolve()
LICENCES = Path("debian/bundled-licences")
_UNUSED = (
    *("bin", "setuptools", "setuptools-*", "pkg_resources", "_distutils_hack", "distutils-precedence.pth"),
    *("*/tests", "*/_tests", "*/*/_tests", "*.dist-info/direct_url.json", "l2sync/native/*.[ch]"),
    "zstandard/_cffi.*.so",
)
"""Build tools, the libraries' own tests and scripts, C sources, and zstandard's backend for PyPy (24 MB)."""
_LICENCE_NAMES = ("LICEN", "COPYING", "NOTICE")
_SCRIPT = f"""\
#!{PREFIX}/bin/python -I
from l2sync.cli.__main__ import start

start()
"""


def main(stage: str, *pythons: str) -> None:
    prefix = Path(stage + str(PREFIX))
    packages = prefix / "site-packages"
    for number, python in enumerate(pythons, 1):
        announce(f"fetching the wheels for Python {python} ({number} of {len(pythons)})")
        pip_install(BUILD / python, "--python-version", python, "--only-binary", ":all:", *locked("gate"))
        merge(BUILD / python, packages)
    announce("building l2sync and its C module")
    # The locked setuptools builds what has no wheel.
    os.environ["PYTHONPATH"] = str(BUILD / "{}.{}".format(*sys.version_info))
    for name, arguments in (("sasl", locked("sasl")), ("l2sync", ["."])):
        pip_install(BUILD / name, "--use-pep517", "--no-build-isolation", *arguments)
        merge(BUILD / name, packages)
    for unused in [path for pattern in _UNUSED for path in packages.glob(pattern)]:
        shutil.rmtree(unused) if unused.is_dir() else unused.unlink()
    make_environment(prefix, pythons)
    # setup.py goes on without the C module if it can't be built.
    subprocess.run([prefix / "bin/python", "-IBc", "import l2sync.native._compiled, l2sync.gate.wiring"], check=True)
    bundled = [one for one in distributions(path=[str(packages)]) if one.name != "l2sync"]
    LICENCES.write_text("".join(map(licence_section, sorted(bundled, key=lambda one: one.name.lower()))))


def announce(step: str) -> None:
    print(f"step: {step}", flush=True)


def locked(name: str) -> list[str]:
    return ["--require-hashes", "--requirement", f"requirements-{name}.lock"]


def pip_install(target: Path, *arguments: str) -> None:
    options = ["--quiet", "--no-deps", "--no-compile", "--root-user-action=ignore", f"--target={target}"]
    subprocess.run([sys.executable, "-m", "pip", "install", *options, *arguments], check=True)


def merge(source: Path, packages: Path) -> None:
    """Copy installed wheels into the shared directory. Exits if two have different code under one name."""
    for file in sorted(source.rglob("*")):
        name = file.relative_to(source)
        if file.is_dir() or "__pycache__" in name.parts:
            continue
        target = packages / name
        if not target.exists():
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(file, target)
        elif not name.parts[0].endswith(".dist-info") and not filecmp.cmp(file, target, shallow=False):
            sys.exit(f"{name} differs between the Pythons' wheels, so they can't share a directory")


def make_environment(prefix: Path, pythons: tuple[str, ...]) -> None:
    """What `python3 -m venv` would make, but not bound to one version."""
    (prefix / "pyvenv.cfg").write_text("include-system-site-packages = false\n")
    for python in pythons:
        (prefix / f"lib/python{python}").mkdir(parents=True)
        (prefix / f"lib/python{python}/site-packages").symlink_to("../../site-packages")
    (prefix / "bin").mkdir()
    (prefix / "bin/python").symlink_to(sys.executable)  # for the build: postinst makes the link on a host
    (prefix / "bin/l2sync").write_text(_SCRIPT)
    (prefix / "bin/l2sync").chmod(0o755)


def licence_section(package: Distribution) -> str:
    """A package's part of the copyright file. Exits if the text of its licence is missing."""
    texts = [*licence_texts(package)]
    if not texts:
        sys.exit(f"{package.name} has no licence file: add its text as debian/licences/{package.name}")
    return f"\n{'=' * 79}\n{package.name} {package.version}\n" + "".join(texts)


def licence_texts(package: Distribution) -> Iterator[str]:
    files = [Path(package.locate_file(name)) for name in package.files or () if is_licence(Path(name))]
    for file in sorted(files) or Path("debian/licences").glob(package.name):
        yield f"\n--- {file.name} ---\n\n{file.read_text(errors='replace').strip()}\n"


def is_licence(name: Path) -> bool:
    named = "licenses" in name.parts or name.name.upper().startswith(_LICENCE_NAMES)
    return named and name.parts[0].endswith(".dist-info")


if __name__ == "__main__":
    main(*sys.argv[1:])
