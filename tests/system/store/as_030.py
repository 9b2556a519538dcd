"""A script for the package of 0.3.0: one replica takes another's changes, and then it ends as if it were killed.

Arguments: the replicas' directory, the time for which B keeps versions, and the steps.
"""

import os
import sys
import types
from pathlib import Path

import l2sync
from l2sync.store import TreeOptions

assert l2sync.__version__.startswith("0.3.0+")
# The rig needs these names only to mark changes of rights, which 0.3.0 lacks.
sys.modules["l2sync.modtree.rights_version"] = types.SimpleNamespace(ChangedInPlace=(), with_rights_version=None)

from tests.rig.replica import Replica  # noqa: E402

base, keep_ns, *steps = sys.argv[1:]
options = TreeOptions(privileged=True, keep_versions_ns=int(keep_ns), keep_deleted_ns=0, cross_mounts=True)
a, b = Replica(Path(base), "a", options), Replica(Path(base), "b", options)
for step in steps:
    if step == "mirror":
        assert not b.mirror(a).failed
    elif step == "check":
        assert b.store.health() is None
    elif step == "back":
        a.scan()
        assert not a.mirror(b).failed
    elif step == "die in a probe":
        os.link = lambda *_, **__: os._exit(0)
os._exit(0)
