"""Reads and sets extended attributes, access control lists included, as far as a file system can store them."""

from __future__ import annotations

import errno
import os
import struct
from collections.abc import Iterable, Iterator
from typing import TypeAlias, TypeVar

import msgspec

from l2sync.modtree import CONTENT_NAME, Entry, Observation, excess_of_xattrs
from l2sync.modtree.acl import ACCESS_ACL, ACLS, DEFAULT_ACL, GROUP, GROUP_OBJ, USER, acl_entries, mode_without_acl

from .libc import suppress_errno

Attributes: TypeAlias = tuple[tuple[bytes, bytes], ...]
T = TypeVar("T", bound=Observation)

CAPABILITY = b"security.capability"
SELINUX = b"security.selinux"
_NT_ACL = b"security.NTACL"
SAMBA_ACLS = frozenset({_NT_ACL, b"security.nfs4acl_ndr", b"security.nfs4acl_xdr"})
"""Where Samba stores ACLs: see vfs_acl_xattr(8) and vfs_nfs4acl_xattr(8). Anybody can read them."""
_NAMESPACES = (b"user.", b"trusted.", b"security.")
_LABELS = (SELINUX, b"security.SMACK64", b"security.ima", b"security.evm", b"security.apparmor")
"""Attributes that a security module may manage.

Then nobody can remove them, and they count as attributes that can't be stored.
"""
_OWNER_ONLY = struct.pack("<IHHIHHIHHI", 2, 1, 7, 0xFFFFFFFF, 4, 0, 0xFFFFFFFF, 0x20, 0, 0xFFFFFFFF)
"""An access control list equal to mode 0700 (version; then tag, permissions and id, three times)."""
_NO_CAPABILITY = struct.pack("<I4I", 0x02000000, 0, 0, 0, 0)
"""A file capability (revision 2) that allows nothing."""
_TOO_BIG = (errno.ENOSPC, errno.EDQUOT, errno.E2BIG, errno.ERANGE)
"""Errors that mean that an inode has no room for more attributes. On ext4 it is the error of a full disk."""
_NEITHER = (errno.ENOTSUP, errno.EPERM, errno.EACCES)


class Xattrs:
    """The extended attributes that one file system can store, as tested in this process.

    The others are carried: they stay in the index as they came, are neither set nor missed here, and are passed on with
    every version that is made here (decision 10). `SAMBA_ACLS` are carried only where no file can have them.
    """

    def __init__(
        self, namespaces: frozenset[bytes], others: frozenset[bytes], read_only: frozenset[bytes] = frozenset()
    ) -> None:
        self._namespaces = namespaces
        self._others = others
        """Attributes that can't be stored, although their namespace can."""
        self.read_only = read_only
        """Attributes that files here can have, and that the agent may read, but not set."""

    @classmethod
    def probe(cls, directory: int, selinux: bool = False) -> Xattrs:
        """Test an open directory of the agent's own, by setting and removing attributes.

        ``selinux``: the host has a policy, so its labels are its own, and none is tried.
        """
        namespaces = {one for one in _NAMESPACES if _keeps(directory, one + b"l2sync", b"probe")}
        if _keeps(directory, ACCESS_ACL, _OWNER_ONLY):
            namespaces |= {ACCESS_ACL, DEFAULT_ACL}
        if _keeps(directory, CAPABILITY, _NO_CAPABILITY):  # needs a separate privilege
            namespaces.add(CAPABILITY)
        others = {SELINUX} if selinux else set()
        if b"security." in namespaces:
            others |= {one for one in _LABELS if one not in others and not _keeps(directory, one, b"l2sync")}
        is_denied = b"security." not in namespaces and _is_supported(directory, _NT_ACL)
        return cls(frozenset(namespaces), frozenset(others), SAMBA_ACLS if is_denied else frozenset())

    @classmethod
    def all_kept(cls) -> Xattrs:
        """What a file system usually stores, without a test."""
        return cls(frozenset((*_NAMESPACES, ACCESS_ACL, DEFAULT_ACL, CAPABILITY)), frozenset(_LABELS))

    @property
    def lacking(self) -> list[str]:
        """The namespaces that are only carried, for status and log."""
        return [one.decode() for one in (*_NAMESPACES, CAPABILITY, ACCESS_ACL) if one not in self._namespaces]

    @property
    def unsynced_label(self) -> bytes:
        """The name of SELinux's label, unless that is kept in sync. A plain file may have it."""
        return b"" if self.keeps(SELINUX) else SELINUX

    def keeps(self, attribute: bytes) -> bool:
        """Whether this attribute can be stored here."""
        if attribute in (ACCESS_ACL, DEFAULT_ACL, CAPABILITY):
            return attribute in self._namespaces
        if attribute == CONTENT_NAME:
            return False
        if attribute in self.read_only:
            return True
        space = attribute[: attribute.find(b".") + 1]
        return space in self._namespaces and not any(attribute.startswith(other) for other in self._others)

    def refusal(self, attributes: Attributes) -> str | None:
        """Why a file with these attributes can't be made here, with the remedy; None if it can."""
        for attribute, _ in attributes if self.read_only else ():
            if attribute in self.read_only:
                return lacks_capability(attribute)
        return None

    def kept(self, attributes: Attributes) -> Attributes:
        """Those of the attributes that can be stored here."""
        return attributes and tuple(one for one in attributes if self.keeps(one[0]))

    def seen(self, attributes: Attributes, before: Attributes) -> Attributes:
        """The attributes of a file that shows ``attributes`` and still is the one that had ``before``: the carried ones
        are added.
        """
        carried = tuple(one for one in before if not self.keeps(one[0]))
        return tuple(sorted(attributes + carried)) if carried else attributes

    def carried(self, seen: Observation, before: Observation) -> Observation:
        """Add the carried attributes of ``before`` to an observation of the same path.

        Not all stay if the content or the owner has changed. A capability is only valid for the content that it was
        given to, as in the kernel. An access list stays as long as the owner does (decision 61). Samba's always stays
        if the agent could not have set it, since the file may never have had it here.
        """
        unset = self.read_only.difference(dict(seen.xattrs)) if before.xattrs else ()
        lacking = [
            attribute for attribute in before.attributes if attribute[0] in unset or not self.keeps(attribute[0])
        ]
        if not lacking:
            return seen
        same = (seen.kind, seen.uid, seen.gid) == (before.kind, before.uid, before.gid)
        whole = same and (seen.size, seen.chunks, seen.target) == (before.size, before.chunks, before.target)
        stays = dict.fromkeys(ACLS, same) | dict.fromkeys(SAMBA_ACLS, seen.kind is before.kind)
        stay = [
            attribute for attribute in lacking if attribute[0].startswith(b"user.") or stays.get(attribute[0], whole)
        ]
        mode = before.mode if same and self.shown(before).mode == seen.mode else seen.mode
        return msgspec.structs.replace(seen, mode=mode, xattrs=tuple(sorted([*seen.xattrs, *stay])))

    def merged(self, entry: T, old: Attributes, there: Attributes) -> T | None:
        """The entry with a user's changes: each attribute ``there`` that is neither the ``old`` one nor the entry's.

        None if he has changed the access list, and so has chosen the permissions himself.
        """
        now, before, after = (_beyond_mode(self.kept(one)) for one in (there, old, entry.xattrs))
        keys = now.keys() | before.keys() - {CAPABILITY}  # chown removes that one
        if not (changed := {key for key in keys if now.get(key) not in (before.get(key), after.get(key))}):
            return entry
        xattrs = [one for one in entry.xattrs if one[0] not in changed] + [one for one in there if one[0] in changed]
        return None if ACCESS_ACL in changed else msgspec.structs.replace(entry, xattrs=tuple(sorted(xattrs)))

    def shown(self, entry: T) -> T:
        """The entry as this file system shows it. If its access list can't be stored, the group gets no more than the
        list grants it.

        With a list, the group's bits of the mode are only its mask: the most that any user or group in it may have.
        """
        if not entry.xattrs or self.keeps(ACCESS_ACL) or (acl := access_list(entry)) is None:
            return entry
        return msgspec.structs.replace(entry, mode=mode_without_acl(entry.mode, acl))

    def read(self, file: int | bytes) -> Attributes:
        """The attributes of an open file or directory, sorted. Raises OSError, also if they exceed their bounds.

        ``file`` is a descriptor, or the path ``/proc/self/fd/N`` of one that was opened with O_PATH; never a name.
        """
        if not self._namespaces and not self.read_only:
            return ()
        try:
            names = os.listxattr(file)
        except OSError as error:
            if error.errno == errno.ENOTSUP:
                return ()
            if error.errno == errno.E2BIG:
                raise OSError(errno.E2BIG, "it has too many extended attributes to be listed") from error
            raise
        if not names:
            return ()
        found: list[tuple[bytes, bytes]] = []
        if (reason := excess_of_xattrs(self._reading(file, map(os.fsencode, names), found))) is not None:
            raise OSError(errno.E2BIG, reason)
        return tuple(sorted(found))

    def _reading(
        self, file: int | bytes, names: Iterable[bytes], found: list[tuple[bytes, bytes]]
    ) -> Iterator[tuple[bytes, int]]:
        """Read the attributes one by one. Yields the length of each. Raises OSError."""
        for attribute in names:
            if self.keeps(attribute):
                try:
                    value = os.getxattr(file, attribute)
                except OSError as error:
                    if error.errno != errno.ENODATA:
                        raise
                    continue
                found.append((attribute, value))
                yield attribute, len(value)

    def set(self, entry: Entry, file: int | bytes, shown: Attributes) -> bool:
        """Set the entry's attributes on a file that has the attributes ``shown``. Returns whether anything had to be
        changed.

        Raises OSError, ValueError.
        """
        wanted, there = dict(self.kept(entry.xattrs)), dict(shown)
        if there == wanted:
            return False
        if (reason := self.refusal(tuple(there.items() ^ wanted.items()))) is not None:
            raise OSError(errno.EPERM, reason)
        try:
            for attribute in there.keys() - wanted.keys():
                os.removexattr(file, attribute)
            for attribute, value in wanted.items():
                if there.get(attribute) != value:
                    os.setxattr(file, attribute, value)
        except OSError as error:
            if error.errno in _TOO_BIG:
                raise OSError(errno.E2BIG, "this file system has no room for its extended attributes") from error
            raise OSError(error.errno, f"its extended attributes cannot be set: {error.strerror}") from error
        return True


def lacks_capability(attribute: bytes) -> str:
    """The reason and the remedy, if one of `SAMBA_ACLS` can't be set."""
    remedy = "give the agent that capability by the drop-in privileged.conf"
    return f"Samba's ACL ({attribute.decode()}) can't be set without CAP_SYS_ADMIN; {remedy}"


def _beyond_mode(attributes: Attributes) -> dict[bytes, object]:
    """The attributes without the entries of an access list that chmod sets."""
    found = dict[bytes, object](attributes)
    if acl := dict(attributes).get(ACCESS_ACL):
        found[ACCESS_ACL] = [one for one in acl_entries(acl) if one[0] in (USER, GROUP_OBJ, GROUP)]
    return found


def access_list(entry: Observation) -> bytes | None:
    """An entry's access control list; None if it has none."""
    return dict(entry.xattrs).get(ACCESS_ACL)


def remove_default_acl(directory: int) -> None:
    """Remove the default access list that an open directory of the agent's has inherited, if any. Raises OSError."""
    with suppress_errno(errno.ENODATA, *_NEITHER):
        os.removexattr(directory, DEFAULT_ACL)


def _is_supported(directory: int, attribute: bytes) -> bool:
    """Whether a file system has such attributes. Unlike setting one, reading it takes no capability."""
    try:
        os.getxattr(directory, attribute)
    except OSError as error:
        if error.errno not in (*_NEITHER, errno.EINVAL, errno.ENODATA):
            raise
        return error.errno == errno.ENODATA
    return True


def _keeps(directory: int, attribute: bytes, value: bytes) -> bool:
    try:
        os.setxattr(directory, attribute, value)
        os.removexattr(directory, attribute)
    except OSError as error:
        if error.errno in (*_NEITHER, errno.EINVAL, errno.ENODATA):
            return attribute == ACCESS_ACL and error.errno == errno.ENODATA
        raise
    return True
