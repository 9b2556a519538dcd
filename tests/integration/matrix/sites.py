"""The kinds of sites, and the releases that are deployed on them."""

from __future__ import annotations

import os
import subprocess
from dataclasses import dataclass
from pathlib import Path

from .judge import Entry
from .users import AUDITOR, DEPLOY, WWW, acting_as

HOSTS = 3
LOGS = tuple(f"logs/web{number}.log" for number in range(HOSTS))
"""Each host's own log."""
_UNCHANGED = {"robots.txt": "Allow: /\n", "app/lib/util.php": "util\n"}
_OLD = _UNCHANGED | {"index.html": "old index\n", "app/index.php": "old app\n", "app/dropped.php": "dropped\n"}
_NEW = _UNCHANGED | {"index.html": "the new index\n", "app/index.php": "the new app\n", "app/new/added.php": "added\n"}
_OLD_TIME, _NEW_TIME = 1_600_000_000, 1_700_000_000
_GIT = ("git", "-c", "user.name=A", "-c", "user.email=a@b", "-c", "safe.directory=*")


@dataclass(frozen=True)
class Site:
    """A kind of site. Its group is www-data, who also owns `logs` and `uploads`. ``mode`` is that of directories."""

    mode: int
    owner: int = 0
    has_acl: bool = False

    @property
    def rights(self) -> str:
        return f"{self.mode:o}{'+acl' * self.has_acl}"

    @property
    def name(self) -> str:
        return f"{self.rights}-{'www-data' if self.owner else 'root'}"

    @property
    def file_mode(self) -> int:
        return self.mode & 0o666

    def create(self, top: Path) -> None:
        """Make the site with the old release."""
        self._write(top, _OLD, self.owner)
        (top / "current").symlink_to("app")
        os.lchown(top / "current", self.owner, WWW.gid)
        for path in (*LOGS, "uploads/photo.jpg"):
            make_directory((top / path).parent, self.mode | 0o770, WWW.uid)
            make_file(top / path, "first\n", self.file_mode, WWW.uid)
        self._add_acl(top)

    def create_builds(self, place: Path) -> dict[str, str]:
        """Make the new release in all its forms. Returns the variables that name them for a job."""
        build, foreign, repository = place / "build", place / "foreign", place / "git"
        for top, owner in ((build, self.owner), (foreign, DEPLOY.uid)):
            self._write(top, _NEW, owner)
            self._add_acl(top)
        subprocess.run(["tar", "--numeric-owner", "-C", build, "-cf", f"{build}.tar", "."], check=True)
        self._write(place / "old", _OLD, self.owner)
        subprocess.run([*_GIT, "init", "-q", "--bare", "--template=", repository], check=True, capture_output=True)
        for tag, top in (("old", place / "old"), ("new", build)):
            for words in (["add", "-A"], ["commit", "-qm", tag], ["tag", tag]):
                subprocess.run([*_GIT, "--git-dir", repository, "--work-tree", top, *words], check=True)
        return {"BUILD": str(build), "FOREIGN_BUILD": str(foreign), "GIT_DIR": str(repository)}

    def _write(self, top: Path, files: dict[str, str], owner: int) -> None:
        for path, text in files.items():
            for parent in reversed(Path(path).parents):
                make_directory(top / parent, self.mode, owner)
            make_file(top / path, text, self.file_mode, owner)
            os.utime(top / path, (_OLD_TIME if _OLD.get(path) == text else _NEW_TIME,) * 2)

    def _add_acl(self, top: Path) -> None:
        if self.has_acl:
            subprocess.run(["setfacl", "-R", "-m", f"u:{AUDITOR.uid}:rX,d:u:{AUDITOR.uid}:rX", top], check=True)


SITES = tuple(
    Site(mode, owner, has_acl)
    for mode, has_acl in ((0o755, False), (0o750, False), (0o700, False), (0o755, True), (0o750, True))
    for owner in (0, WWW.uid)
)


def make_directory(path: Path, mode: int, owner: int) -> None:
    """Make a directory of the group www-data, or give an existing one these rights."""
    path.mkdir(0o700, parents=True, exist_ok=True)
    os.chown(path, owner, WWW.gid)
    path.chmod(mode)


def make_file(path: Path, text: str, mode: int, owner: int) -> None:
    """Make a file of the group www-data."""
    with open(path, "w") as file:
        os.fchown(file.fileno(), owner, WWW.gid)
        os.fchmod(file.fileno(), mode)
        file.write(text)


def upload(directory: Path, name: str, mode: int) -> Entry:
    """Create a file as www-data does, also below a directory that is closed to him. Raises PermissionError."""
    parent, umask = os.open(directory, os.O_PATH), os.umask(0o022)
    try:
        with acting_as(WWW):
            descriptor = os.open(name, os.O_WRONLY | os.O_CREAT, mode, dir_fd=parent)
    finally:
        os.umask(umask)
        os.close(parent)
    with open(descriptor, "wb", buffering=0) as file:
        file.write(name.encode() * 100)
        return Entry.of(directory / name)  # no agent touches a new file before it is closed
