"""The entry point of `l2sync`, and of `python -m l2sync.cli`."""

import gc


def start() -> None:
    """Run the command without garbage collection during its imports and its exit, a fifth of a short command's time."""
    gc.disable()  # until the chosen command is imported
    from .main import main

    try:
        main()
    finally:
        gc.freeze()


if __name__ == "__main__":
    start()
