"""Finds the Ethernet interface on which a cluster answers a joining host."""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

from l2sync.agent.survey import answering_hosts
from l2sync.cli.base.output import say

from .host_checks import usable_interfaces
from .invitation import Invitation


def find_interface(invitation: Invitation, node: str, assumed: Sequence[str]) -> str | None:
    """The interface on which most hosts answer; None if none does, or there is no other than the ``assumed`` ones.

    Only a holder of the cluster's key can answer, so no other network can attract the host.
    """
    candidates = sorted(usable_interfaces(), key=lambda name: name not in assumed)
    if set(candidates) <= set(assumed):
        return None

    def ask(interface: str) -> set[str]:
        return answering_hosts(interface, invitation.ethertype, invitation.cluster, invitation.keys, node)

    with ThreadPoolExecutor(len(candidates)) as pool:
        interface, hosts = max(zip(candidates, pool.map(ask, candidates), strict=True), key=lambda one: len(one[1]))
    if not hosts:
        say(f"no host of the cluster {invitation.cluster} answers on {' or '.join(candidates)}", err=True)
        return None
    say(f"found {', '.join(sorted(hosts))} on {interface}")
    return interface
