"""The error of a command that has lost its lease."""

from .exit_codes import Code, Failure


class LeaseLost(Failure):
    """The lease, or the request that was queued for it, has ended because it wasn't renewed in time."""

    def __init__(self, what: str, problem: str, code: Code = Code.TIMEOUT) -> None:
        super().__init__(f"{what}: {problem or 'it was not renewed in time'}", code)
