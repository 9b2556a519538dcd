"""A blocking client of libvirt, through virsh. It imports only the standard library, because guards use it.

A VM that l2sync starts has an `Owner` in the metadata of its live definition. libvirt keeps that across its own
restarts, and drops it when the VM is off. So a VM that somebody else has started never has one.
"""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Callable
from typing import NamedTuple
from xml.dom import minidom

RETRY_INTERVAL_S = 0.5
_TIMEOUT_S = 60.0
_NAMESPACE = "urn:l2sync:workload"
_STATISTIC = re.compile(r"^  ([\w.]+)=(\d+)$", re.MULTILINE)
_SHUT_OFF, _CRASHED = 5, 6
"""Values of virDomainState."""


class VirshError(Exception):
    """virsh can't be run, has failed, or has timed out."""


class Owner(NamedTuple):
    """The run that has started a VM: its L2SYNC_RUN, and the user id of its gate."""

    run: str
    uid: str


class Domain(NamedTuple):
    """A libvirt domain (VM). ``id`` changes with each start, and is empty while the VM is off."""

    name: str
    uuid: str
    id: str
    owner: Owner | None


class Virsh:
    """The libvirt at one URI. All methods raise VirshError."""

    def __init__(self, uri: str) -> None:
        self.uri = uri
        self.command = ["virsh", "--quiet", "--connect", uri]
        self.environment = os.environ | {"LC_ALL": "C"}
        """Turns translations off."""

    def run(self, *arguments: str) -> str:
        """Run one command on a new connection; returns its output."""
        try:
            result = subprocess.run(
                [*self.command, *arguments],
                env=self.environment,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=_TIMEOUT_S,
                check=False,
            )
        except OSError as error:
            raise VirshError(f"virsh can't be run: {error.strerror}; is libvirt-clients installed?") from None
        except subprocess.TimeoutExpired:
            raise VirshError(f"libvirt has not answered for {_TIMEOUT_S:.0f} s") from None
        if result.returncode:
            lines = result.stderr.decode(errors="replace").strip().splitlines()
            reason = "; ".join(line.removeprefix("error: ") for line in lines)
            raise VirshError(reason or f"virsh has ended with status {result.returncode}")
        return result.stdout.decode(errors="replace")

    def domain(self, name: str) -> Domain:
        """Look up a domain by name or UUID."""
        root = _parse(self.run("dumpxml", "--domain", name))
        marks = root.getElementsByTagNameNS(_NAMESPACE, "owner")
        owner = Owner(marks[0].getAttribute("run"), marks[0].getAttribute("uid")) if marks else None
        return Domain(_text(root, "name"), _text(root, "uuid"), root.getAttribute("id"), owner)

    def statistics(self, uuid: str, *groups: str) -> dict[str, int]:
        """The numbers of `virsh domstats` in these groups, such as ``--state``."""
        return {key: int(value) for key, value in _STATISTIC.findall(self.run("domstats", *groups, uuid))}

    def has_ended(self, uuid: str) -> bool:
        """Whether the VM is off, or has crashed."""
        return self.statistics(uuid, "--state").get("state.state") in (_SHUT_OFF, _CRASHED)

    def definition(self, uuid: str, owner: Owner) -> bytes:
        """The domain's persistent definition, with this owner added."""
        root = _parse(self.run("dumpxml", "--inactive", "--security-info", "--domain", uuid))
        for copied in root.getElementsByTagNameNS(_NAMESPACE, "owner"):  # it was defined from the dump of a live VM
            if copied.parentNode is not None:
                copied.parentNode.removeChild(copied)
        document = minidom.Document()
        mark = document.createElementNS(_NAMESPACE, "l2sync:owner")
        for key, value in {"xmlns:l2sync": _NAMESPACE, **owner._asdict()}.items():
            mark.setAttribute(key, value)
        (_child(root, "metadata") or root.appendChild(document.createElement("metadata"))).appendChild(mark)
        return root.toxml().encode()

    def destroy_owned(self, matches: Callable[[Owner], bool], uuid: str = "") -> list[str]:
        """Power off the VMs whose owner matches, or only the one with this UUID. Returns their names."""
        destroyed = []
        for active in self.run("list", "--uuid").split():
            if uuid in ("", active) and (found := self.domain(active)).id and found.owner and matches(found.owner):
                self.run("destroy", "--domain", found.id)  # by id, which a later start of the same domain has not
                destroyed.append(found.name)
        return destroyed


def _parse(xml: str) -> minidom.Element:
    root = minidom.parseString(xml).documentElement
    assert root is not None
    return root


def _child(parent: minidom.Element, tag: str) -> minidom.Element | None:
    return next((node for node in parent.getElementsByTagName(tag) if node.parentNode is parent), None)


def _text(parent: minidom.Element, tag: str) -> str:
    child = _child(parent, tag)
    return "".join(node.data for node in child.childNodes if isinstance(node, minidom.Text)) if child else ""
