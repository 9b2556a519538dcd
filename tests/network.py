"""The pytest plugin that gives each test process a network namespace of its own, with only a loopback interface.

So workers share no ports, and no test reaches the machine's services. It needs root. Tests with the marker `downloads`
or `booted` run in the machine's namespace, because they install packages.
"""

import ctypes
import fcntl
import os
import socket
import struct

import pytest

_CLONE_NEWNET = 0x40000000
_SIOCSIFFLAGS, _IFF_UP = 0x8914, 0x1
_NAMESPACES = pytest.StashKey[tuple[int, int]]()
"""Descriptors of the machine's namespace and of our own."""
_libc = ctypes.CDLL(None, use_errno=True)


def pytest_sessionstart(session):
    if session.config.pluginmanager.has_plugin("dsession"):
        return  # pytest-xdist's controller runs no tests, and its workers must begin in the machine's namespace
    machine = _current()
    if _libc.unshare(_CLONE_NEWNET) != 0:
        os.close(machine)
        return
    with socket.socket() as control:
        fcntl.ioctl(control, _SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", _IFF_UP))
    session.config.stash[_NAMESPACES] = machine, _current()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    if _NAMESPACES not in item.config.stash or not any(map(item.get_closest_marker, ("downloads", "booted"))):
        return (yield)
    machine, own = item.config.stash[_NAMESPACES]
    _enter(machine)
    try:
        return (yield)
    finally:
        _enter(own)


def _current():
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)


def _enter(namespace):
    if _libc.setns(namespace, _CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "setns")
