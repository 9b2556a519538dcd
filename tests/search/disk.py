"""A host's disk as a user sees it, and images of it."""

from __future__ import annotations

import os
import shutil
import stat
import zlib
from collections import Counter
from pathlib import Path
from typing import NamedTuple

from l2sync.store.fs.statx import birth_time

from . import acls, kernel

PRIVATE = ".l2sync"
IGNORE_FILE = ".l2syncignore"
_STASHES = (f"{PRIVATE}/conflicts", f"{PRIVATE}/aside")
_SIZE = 256 << 20


class State(NamedTuple):
    """What stands at a path. ``content`` names a file's bytes, or is a link's target. Directories have no time."""

    kind: str
    content: str
    mode: int
    uid: int
    gid: int
    mtime_ns: int
    acl: acls.Acl = ()
    default_acl: acls.Acl = ()

    @property
    def rights(self) -> tuple[object, ...]:
        return self.mode, self.uid, self.gid, self.acl, self.default_acl

    @property
    def size(self) -> int:
        return int(self.content.split("/")[1]) if self.kind == "file" else 0

    @property
    def secret(self) -> str | None:
        """What its permissions protect; None for a directory or link. FIFOs are told apart by their times."""
        return {"file": self.content, "fifo": f"fifo {self.mtime_ns}"}.get(self.kind)

    def __str__(self) -> str:
        time = f" @{self.mtime_ns / 1e9 % 1000:.4f}" if self.mtime_ns else ""
        lists = filter(None, (acls.text(self.acl), acls.text(self.default_acl, "d:")))
        rights = " ".join((f"{self.mode:o} {self.uid}:{self.gid}", *lists))
        return f"{self.kind} {self.content}{' ' * bool(self.content)}{rights}{time}"


View = dict[str, State]
"""A tree by relative path; the root is "". Of the private directory, it has the files that were put aside."""


def is_stashed(path: str) -> bool:
    return path.startswith(PRIVATE) and not path.startswith(IGNORE_FILE)


def is_copy(path: str) -> bool:
    """Whether a path is a conflict copy, or was put aside."""
    return ".conflict-" in path or is_stashed(path)


def original_name(path: str) -> str:
    """The last name of a path, or of the file whose conflict copy it is. The search's names have no extension."""
    return path.rpartition("/")[2].partition(".")[0]


def ancestors(path: str) -> list[str]:
    """The directories above a path, the root first."""
    names = path.split("/") if path else []
    return ["/".join(names[:count]) for count in range(len(names))]


class _Inode(NamedTuple):
    path: str
    status: os.stat_result
    birth_ns: int
    data: bytes
    xattrs: dict[str, bytes]


Image = list[_Inode]
"""All that is in a directory, parents first."""


class Disk:
    """Two file systems: one has the tree, and the other the state directory."""

    def __init__(self, home: Path) -> None:
        self.volumes = home / "srv", home / "var"
        for volume in self.volumes:
            volume.mkdir(parents=True)
            kernel.mount_tmpfs(volume, _SIZE)
        self.root, self.state = home / "srv/tree", home / "var/state"
        self.root.mkdir()
        self.state.mkdir(0o700)
        self.inodes: dict[str, int] = {}
        """The inode numbers of the last view."""
        self.times: dict[str, int] = {}
        """The modification time of each directory in the last view that had it."""
        self.past_times: set[tuple[str, int]] = set()
        """All that `times` has ever held."""
        self.stamped: set[str] = set()
        """The files of the last view that had a new ctime."""
        self.changed_while_staged: set[State] = set()
        """What `chown -R`, `chmod -R` or `setfacl -R` has made of files in the staging area."""
        self._known: dict[tuple[int, int], State] = {}

    def note_change(self, place: Path) -> None:
        """A user has changed the attributes of what stands there."""
        if place.is_relative_to(self.root / PRIVATE / "staging") and place.is_file():
            self.changed_while_staged.add(_state(str(place), place.lstat()))

    def view(self) -> View:
        root, view, self.inodes, self.stamped = str(self.root), View(), {}, set()
        self._add(view, "", root, os.lstat(root))
        for stash in _STASHES:
            if os.access(f"{root}/{stash}", os.F_OK):
                self._add(view, stash, f"{root}/{stash}", os.lstat(f"{root}/{stash}"))
        return view

    def _add(self, view: View, path: str, place: str, status: os.stat_result) -> None:
        if (state := self._known.get(key := (status.st_ino, status.st_ctime_ns))) is None:
            state = self._known[key] = _state(place, status)
            if state.kind != "dir":
                self.stamped.add(path)
        if state.kind != "dir" or not is_stashed(path):
            view[path], self.inodes[path] = state, status.st_ino
        if state.kind == "dir":
            self.times[path] = status.st_mtime_ns
            self.past_times.add((path, status.st_mtime_ns))
            for name in os.listdir(place):
                if name != PRIVATE:
                    self._add(view, f"{path}/{name}" if path else name, f"{place}/{name}", os.lstat(f"{place}/{name}"))

    def is_orphan(self, path: str) -> bool:
        """Whether a path of the last view is a conflict copy whose directory was removed."""
        return path.startswith(_STASHES[0]) and int(path.split("/")[2].partition("-")[0]) not in self.inodes.values()

    def kept_contents(self) -> set[str]:
        """The `State.content` of each kept version."""
        return {_state(str(one), one.lstat()).content for one in (self.root / PRIVATE / "versions").rglob("*")}

    def kept_paths(self) -> Counter[str]:
        """The number of kept versions of each file. All its conflict copies count as one other file."""
        area = self.root / PRIVATE / "versions"
        paths = (str(one.parent.relative_to(area)) for one in area.rglob("*") if one.is_symlink() or one.is_file())
        return Counter("".join(path.partition(".conflict-")[:2]) for path in paths)

    def set_free(self, volume: int, free: int | None) -> None:
        """Leave so many bytes free on a file system; None: plenty."""
        status = os.statvfs(self.volumes[volume])
        used = (status.f_blocks - status.f_bfree) * status.f_frsize
        kernel.mount_tmpfs(self.volumes[volume], _SIZE if free is None else max(used + free, 1), remount=True)


def _state(place: str, status: os.stat_result) -> State:
    rights = stat.S_IMODE(status.st_mode), status.st_uid, status.st_gid
    if stat.S_ISDIR(status.st_mode):
        return State("dir", "", *rights, 0, acls.read(place, acls.ACCESS), acls.read(place, acls.DEFAULT))
    if stat.S_ISLNK(status.st_mode):
        return State("link", os.readlink(place), *rights, status.st_mtime_ns)
    acl = acls.read(place, acls.ACCESS)
    if stat.S_ISFIFO(status.st_mode):
        return State("fifo", "", *rights, status.st_mtime_ns, acl)
    data = Path(place).read_bytes()
    label = data[:8].partition(b" ")[0].decode("ascii", "replace")
    return State("file", f"{label}/{len(data)}/{zlib.crc32(data):08x}", *rights, status.st_mtime_ns, acl)


def take_image(top: Path, path: str = "") -> Image:
    place = os.path.join(top, path)
    status = os.lstat(place := place.rstrip("/"))
    fd = os.open(place, os.O_PATH | os.O_NOFOLLOW)
    birth = birth_time(fd)
    os.close(fd)
    if stat.S_ISLNK(status.st_mode):
        return [_Inode(path, status, birth, os.fsencode(os.readlink(place)), {})]
    xattrs = {name: os.getxattr(place, name) for name in os.listxattr(place)}
    if not stat.S_ISDIR(status.st_mode):
        return [_Inode(path, status, birth, Path(place).read_bytes() if stat.S_ISREG(status.st_mode) else b"", xattrs)]
    children = (take_image(top, os.path.join(path, name)) for name in sorted(os.listdir(place)))
    return [_Inode(path, status, birth, b"", xattrs), *(inode for child in children for inode in child)]


def without_private(image: Image) -> Image:
    return [inode for inode in image if not is_stashed(inode.path)]


def put_image(top: Path, image: Image, exact: bool) -> None:
    """Replace a directory by an image.

    ``exact``: as a snapshot of the block device does, with inode numbers, ctimes and birth times. Else as `cp -a` does.
    """
    shutil.rmtree(top)
    places, first_names = [os.path.join(top, inode.path).rstrip("/") for inode in image], dict[int, str]()
    for place, inode in zip(places, image, strict=True):
        if (first := first_names.setdefault(inode.status.st_ino, place)) != place:
            os.link(first, place, follow_symlinks=False)
        elif stat.S_ISDIR(inode.status.st_mode):
            os.mkdir(place)
        elif stat.S_ISLNK(inode.status.st_mode):
            os.symlink(inode.data, place)
        elif stat.S_ISFIFO(inode.status.st_mode):
            os.mkfifo(place)
        else:
            Path(place).write_bytes(inode.data)
    for place, (_, status, _, _, xattrs) in zip(places, image, strict=True):
        os.lchown(place, status.st_uid, status.st_gid)
        if not stat.S_ISLNK(status.st_mode):
            os.chmod(place, stat.S_IMODE(status.st_mode))
        for name, value in xattrs.items():
            os.setxattr(place, name, value)
        os.utime(place, ns=(status.st_mtime_ns, status.st_mtime_ns), follow_symlinks=False)
    for place, inode in zip(places, image, strict=True) if exact else ():
        kernel.impersonate(place, inode.status.st_ino, inode.status.st_ctime_ns, inode.birth_ns)


def erase(top: Path, mode: int) -> None:
    """Replace a directory by an empty one."""
    shutil.rmtree(top)
    top.mkdir(mode)
