"""The rights that a workload needs for each request on the control socket. They follow the roles of the HTTP API."""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from l2sync.process.rights import Rights
from l2sync.schema.quorum import GetSettingQuery, SettingInfo, SettingsInfo, SettingsQuery
from l2sync.schema.requests import Query, Reply, failure, success
from l2sync.schema.status import Status
from l2sync.schema.workload_logs import redacted

_ALLOWED = {
    Rights.BASIC: "status flush",
    Rights.READ: "conflicts local why versions log subscribe segments quorum_status locks get_setting settings queues "
    "lag tree_hosts trees search deployments diff",
    Rights.OPERATE: "lock unlock lease renew_lease release_lease rescan resolve restore decide pause resume queue_send "
    "queue_receive queue_renew queue_free queue_free_id queue_return queue_leave queue_name queue_clear queue_redrive "
    "undo restore_before",
}
NEEDED = {request: rights for rights, requests in _ALLOWED.items() for request in requests.split()}
"""By the request's tag. All others, also future ones, need `Rights.ADMIN`."""


def rights_refusal(query: Query, rights: Rights) -> Reply | None:
    """The reply to a request that these rights don't allow; None if they do."""
    needed = NEEDED.get(str(query.__struct_config__.tag), Rights.ADMIN)
    if rights >= needed:
        return None
    has, needs = rights.name.lower(), needed.name.lower()
    return failure("forbidden", f"a workload with the rights {has} may not do this: declare it with --rights {needs}")


def status_for(reply: Reply, rights: Rights) -> Reply:
    """The reply to a status request as these rights may see it. Pending files would tell as much as the change log."""
    if rights >= Rights.READ or not reply.ok:
        return reply
    status = msgspec.json.decode(reply.data, type=Status)
    return success(replace(status, trees=tuple(replace(tree, pending_files=()) for tree in status.trees)))


def settings_for(query: Query, reply: Reply, rights: Rights) -> Reply:
    """A reply without the workloads' output that passes through settings, unless these rights may fetch that."""
    if rights >= Rights.OPERATE or not reply.ok:
        return reply
    if isinstance(query, GetSettingQuery):
        return success(redacted(msgspec.json.decode(reply.data, type=SettingInfo)))
    if isinstance(query, SettingsQuery):
        found = msgspec.json.decode(reply.data, type=SettingsInfo)
        return success(replace(found, settings=tuple(map(redacted, found.settings))))
    return reply
