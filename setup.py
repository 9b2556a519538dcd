"""What setup.cfg cannot say: a version that names the commit, the files from outside the package, the C module."""

import re
import shutil
import subprocess
import sys
import zlib
from pathlib import Path

from setuptools import Extension, setup
from setuptools.command.build_py import build_py
from setuptools.command.sdist import sdist

HERE = Path(__file__).resolve().parent
VERSION_FILE = "l2sync/__init__.py"
VERSION = re.compile(r'(?<=^__version__ = ")[^"]+', re.MULTILINE)
# Copied to l2sync/share, under the same paths: see l2sync/system/shared_files.py.
SHARED = ("systemd/**/*", "docs/**/*.md", "docs/l2sync.*", "docs/monitoring/*", "requirements*.lock")


def git(*arguments: str) -> str:
    # Root installs what is in a user's checkout, and must not leave an index of its own there.
    command = ["git", "--no-optional-locks", "-c", f"safe.directory={HERE}", "-C", HERE, *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


def version() -> str:
    """The release and its commit: 0.2.0+g70f57990, or 0.2.0+g70f57990.changed. An sdist has it in VERSION_FILE."""
    written = VERSION.search((HERE / VERSION_FILE).read_text())[0]
    if "+" in written or not (HERE / ".git").exists():
        return written
    try:
        # Not git's abbreviation, whose length depends on what else the clone holds.
        commit = git("rev-parse", "HEAD")[:8]
        # Untracked files do not count: uv leaves one in its clone.
        changed = git("status", "--porcelain", "--untracked-files=no")
    except (OSError, subprocess.CalledProcessError):
        return written
    return f"{written}+g{commit}{'.changed' if changed else ''}"


def write_version(root: str, number: str) -> None:
    file = Path(root, VERSION_FILE)
    text = file.read_text()
    # In the tree of an sdist, it is a hard link to the checkout's file.
    file.unlink()
    file.write_text(VERSION.sub(number, text))


class Build(build_py):
    """Builds the package anew, with its version and the SHARED files. An editable install reads the checkout."""

    def run(self) -> None:
        if self.editable_mode:
            super().run()
            return
        # Modules that were removed since a former build would be installed again.
        shutil.rmtree(self.build_lib, ignore_errors=True)
        super().run()
        write_version(self.build_lib, self.distribution.get_version())
        for source in (path for pattern in SHARED for path in HERE.glob(pattern) if path.is_file()):
            copy = Path(self.build_lib, "l2sync/share", source.relative_to(HERE))
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(source, copy)


class Sdist(sdist):
    """Records the version in the sdist, which has no repository to ask."""

    def make_release_tree(self, base_dir: str, files: list[str]) -> None:
        super().make_release_tree(base_dir, files)
        write_version(base_dir, self.distribution.get_version())


def source_checksum() -> int:
    """The CRC-32 of the C sources. l2sync/native/__init__.py computes the same, to notice an outdated module."""
    return zlib.crc32(b"".join(path.read_bytes() for path in sorted(HERE.glob("l2sync/native/[!.]*.[ch]"))))


NATIVE = Extension(
    "l2sync.native._compiled",
    sources=[
        f"l2sync/native/{name}.c" for name in ("module", "aead", "blake3", "entries", "erasure", "files", "mmsg", "udp")
    ],
    depends=["l2sync/native/compiled.h"],
    define_macros=[("SOURCE_CHECKSUM", f'"{source_checksum()}"')],
    libraries=["crypto", "isal"],
    extra_compile_args=["-O2", "-Wall", "-Wextra", "-fvisibility=hidden", "-fstack-protector-strong"],
    py_limited_api=True,
    # Without a compiler or these libraries, the Python twins run, and `l2sync check` warns of it.
    optional=True,
)

setup(
    version=version(),
    cmdclass={"build_py": Build, "sdist": Sdist},
    ext_modules=[NATIVE],
    # The stable ABI promises only that later Pythons run the module. Later headers may make one that fails on earlier Pythons.
    options={"bdist_wheel": {"py_limited_api": f"cp{sys.version_info.major}{sys.version_info.minor}"}},
)
