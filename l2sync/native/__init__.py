"""The inner loops of the data path: compiled if the module was built, else their twins in Python (decision 120).

They decide nothing of the protocol. `twin` documents each function. With L2SYNC_DATA_PATH=python in the environment,
the twins run in any case.
"""

import os
import zlib
from typing import TYPE_CHECKING

from .frame_run import Buffer, FrameRun, gather

SLOW_REASON: str | None = None
"""Why the Python twins run; None if the compiled functions do."""


def _is_outdated(module: object) -> bool:
    """Whether the C sources in this package are not those of the module. The Debian package has none."""
    here = os.path.dirname(__file__)
    names = sorted(name for name in os.listdir(here) if name.endswith((".c", ".h")) and not name.startswith("."))
    checksum = 0
    for name in names:
        with open(os.path.join(here, name), "rb") as source:
            checksum = zlib.crc32(source.read(), checksum)
    return bool(names) and getattr(module, "SOURCE_CHECKSUM", None) != str(checksum)


if TYPE_CHECKING:
    from . import twin as _chosen
else:
    try:
        if os.environ.get("L2SYNC_DATA_PATH") == "python":
            raise ImportError("L2SYNC_DATA_PATH=python is set")
        import l2sync.native._compiled as _chosen

        if _is_outdated(_chosen):
            raise ImportError("the C module was built from other sources: build it again")
    except (ImportError, OSError) as error:
        SLOW_REASON = "it was installed without the C module" if isinstance(error, ModuleNotFoundError) else str(error)
        from . import twin as _chosen

DATA_PATH = "compiled" if SLOW_REASON is None else "python"

interpolate = _chosen.interpolate
lstat_signatures = _chosen.lstat_signatures
open_symbols = _chosen.open_symbols
read_signatures = _chosen.read_signatures
receive_frames = _chosen.receive_frames
rename_files = _chosen.rename_files
seal_symbols = _chosen.seal_symbols
send_frames = _chosen.send_frames
write_files = _chosen.write_files

__all__ = [
    "DATA_PATH",
    "SLOW_REASON",
    "Buffer",
    "FrameRun",
    "gather",
    "interpolate",
    "lstat_signatures",
    "open_symbols",
    "read_signatures",
    "receive_frames",
    "rename_files",
    "seal_symbols",
    "send_frames",
    "write_files",
]
