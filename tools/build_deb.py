"""Builds the Debian package from the working tree, in a clean root. `tools/package` runs it in a mount namespace."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from datetime import UTC, datetime
from email.utils import format_datetime
from pathlib import Path

from build_image import build_image
from build_progress import run_in_steps, step

from tests.rig.debian_roots import CACHE, BootstrapError, cached_root, configure_sources, lend_python

CHECKOUT = Path(__file__).resolve().parents[1]
SUITE = "bookworm"
"""The oldest Debian that the package is for. What is linked against its libraries runs on later ones."""
_SOURCE = "build/l2sync"
_VERSION = re.compile(r'(?<=^__version__ = ")[^"]+', re.MULTILINE)
_ENVIRONMENT = {"PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root", "LANG": "C.UTF-8"}


def main(directory: Path, with_image: bool) -> None:
    changed = git("status", "--porcelain", "--untracked-files=no")
    commit = git("rev-parse", "HEAD")[:8] + (".changed" if changed else "")
    date = datetime.fromtimestamp(int(git("show", "--no-patch", "--no-show-signature", "--format=%ct")), UTC)
    with step("preparing the build root (a minute or two the first time)"):
        root = mount_root()
    copy_working_tree(root / _SOURCE)
    set_version(root / _SOURCE, commit, date)
    # dpkg-buildpackage takes SOURCE_DATE_EPOCH from the changelog.
    build = ["chroot", root, "env", f"--chdir=/{_SOURCE}", "dpkg-buildpackage", "--build=binary", "--no-sign", "-nc"]
    run_in_steps(build, _ENVIRONMENT)
    (package,) = (root / _SOURCE).parent.glob("*.deb")
    print(deliver(package, directory), flush=True)
    if with_image:
        print(deliver(build_image(package, SUITE, root.parent / "image", date), directory))


def git(*arguments: str) -> str:
    # Root builds what is in a user's checkout, and must not leave an index of its own there.
    command = ["git", "--no-optional-locks", "-c", f"safe.directory={CHECKOUT}", "-C", str(CHECKOUT), *arguments]
    done = subprocess.run(command, capture_output=True, check=False)
    if done.returncode != 0:
        sys.exit(f"tools/package needs a git checkout, for the version and the list of files: {done.stderr.decode()}")
    return os.fsdecode(done.stdout)


def build_dependencies() -> list[str]:
    (field,) = re.findall(r"^Build-Depends:(.*(?:\n .*)*)", (CHECKOUT / "debian/control").read_text(), re.MULTILINE)
    return ["build-essential", *(entry.split()[0].removesuffix("-compat") for entry in field.split(","))]


def mount_root() -> Path:
    """Mount the cached build root below a layer in memory, so that each build starts clean."""
    lower = cached_root(SUITE, build_dependencies())
    scratch, pip_cache = CACHE / "build", CACHE / "pip"
    for directory in (scratch, pip_cache):
        directory.mkdir(exist_ok=True)
    mount("-t", "tmpfs", "l2sync", scratch)
    upper, work, root = (scratch / name for name in ("upper", "work", "root"))
    for directory in (upper, work, root):
        directory.mkdir(mode=0o755)
    mount("-t", "overlay", "l2sync", "-o", f"lowerdir={lower},upperdir={upper},workdir={work}", root)
    for path, target in (configure_sources(root) | lend_python(root)).items():
        bind(Path(path), root / target[1:], "ro")
    for path in ("/dev", "/proc", "/etc/hosts"):
        bind(Path(path), root / path[1:], "rw")
    bind(pip_cache, root / "root/.cache/pip", "rw")
    return root


def bind(source: Path, target: Path, mode: str) -> None:
    (target if source.is_dir() else target.parent).mkdir(parents=True, exist_ok=True)
    if not target.exists():
        target.touch()
    mount("-o", f"rbind,{mode}", source, target)


def mount(*arguments: str | Path) -> None:
    subprocess.run(["mount", *arguments], check=True)


def copy_working_tree(target: Path) -> None:
    """Copy the files that git tracks, or would track."""
    for name in git("ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0"):
        if not name.startswith("tests/") and (CHECKOUT / name).is_file():
            (target / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(CHECKOUT / name, target / name)


def set_version(source: Path, commit: str, date: datetime) -> None:
    """Name the commit in the program's version, as an sdist does. The package's has the date, so that it sorts."""
    module, changelog = source / "l2sync/__init__.py", source / "debian/changelog"
    (number,) = _VERSION.findall(module.read_text())
    module.write_text(_VERSION.sub(f"{number}+g{commit}", module.read_text()))
    text = re.sub(r"\(.*?\)", f"({number}+git{date:%Y%m%d%H%M%S}.{commit})", changelog.read_text(), count=1)
    changelog.write_text(re.sub(r"(?m)^( -- .*>  ).*", rf"\g<1>{format_datetime(date)}", text, count=1))


def deliver(package: Path, directory: Path) -> Path:
    """Make it the only one of its kind in the directory, so that `apt install ./l2sync_*.deb` means this one."""
    target, owner = directory / package.name, CHECKOUT.stat()
    if not directory.exists():
        directory.mkdir(parents=True)
        os.chown(directory, owner.st_uid, owner.st_gid)
    for older in directory.glob("l2sync_*.deb" if package.suffix == ".deb" else "l2sync_*.oci.tar"):
        older.unlink()
    shutil.copy(package, target)
    os.chown(target, owner.st_uid, owner.st_gid)
    return target


if __name__ == "__main__":
    try:
        main(Path(sys.argv[1]), "--image" in sys.argv[2:])
    except (BootstrapError, OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"tools/package: {error}")
    except KeyboardInterrupt:
        sys.exit(130)
