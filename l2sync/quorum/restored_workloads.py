"""Makes the workloads of a restored state wait until an administrator names a host with a good tree. Pure.

The replicas and the position in a backup are those of its time. Since then, the workload may have written much more.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import msgspec
from msgspec.structs import replace

from l2sync.base.decoders import json_decoder
from l2sync.replicated import GetSetting, ReplicatedState, SetSetting, Setting, pack, result_of
from l2sync.replicated.commands import ListSettings, Refused, Settings
from l2sync.schema.workloads import DECLARED, LAST_RUN, Run, decode_run

_UNKNOWN_HOST = "?"
_fields = json_decoder(dict[str, Any])


def forget_replicas(state: ReplicatedState) -> None:
    """Record that no host has the last writes of any workload with a tree. Raises ValueError if there is no room.

    That includes workloads that had not run yet: they may have run after the backup.
    """
    declarations = result_of(state.read(pack(ListSettings(DECLARED))))
    assert isinstance(declarations, Settings)
    for declaration in declarations.settings:
        try:
            fields = _fields(declaration.value)  # not as a Workload, so that fields of later releases are kept
        except msgspec.DecodeError:
            continue  # no host runs it
        tree = fields.get("tree")
        if not tree or not isinstance(tree, str):
            continue
        if fields.pop("forced", False):  # it was about the tree that the host had then
            fields["number"] = fields.get("number") or declaration.version
            _set(state, declaration.name, fields)
        name = LAST_RUN + declaration.name.removeprefix(DECLARED)
        run = _last_run(state, name)
        # Without its token, a gate that still runs the workload can't make itself a replica again.
        run = replace(run, host=run.host or _UNKNOWN_HOST, token=0, tree=tree)
        _set(state, name, replace(run, replicas=(), lag_s={}, position=None, position_outdated=False))


def _last_run(state: ReplicatedState, name: str) -> Run:
    setting = result_of(state.read(pack(GetSetting(name))))
    assert isinstance(setting, Setting)
    with suppress(msgspec.DecodeError):
        return decode_run(setting.value)
    return Run()


def _set(state: ReplicatedState, name: str, value: object) -> None:
    result = result_of(state.apply(pack(SetSetting(name, msgspec.json.encode(value)))))
    if isinstance(result, Refused):
        raise ValueError(f"the backup's settings leave no room for {name}: use another backup")
