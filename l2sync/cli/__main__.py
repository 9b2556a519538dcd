"""The entry point of `l2sync`, and of `python -m l2sync.cli`."""

import gc
import os
import sys


def start() -> None:
    """Run the command without garbage collection during its imports and its exit, a fifth of a short command's time."""
    if sys.getfilesystemencoding() == "ascii":
        # Python could not open a path with an accent from the configuration, and takes its encoding only at its start.
        # An option, unlike PYTHONUTF8, is not inherited by the users' commands.
        os.execv(sys.executable, [sys.executable, "-X", "utf8", *sys.orig_argv[1:]])
    gc.disable()  # until the chosen command is imported
    from .main import main

    try:
        main()
    finally:
        gc.freeze()


if __name__ == "__main__":
    start()
