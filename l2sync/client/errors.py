"""The errors of both clients."""

from pathlib import Path


class AgentError(Exception):
    """A request to the agent has failed, for any reason. The text is for people."""


class NoAgent(AgentError):
    """No agent answers at the socket. The text states the reason, and what to do."""


class Unresponsive(NoAgent):
    """The agent's socket is there, but the agent is stopped or hangs."""

    def __init__(self, path: Path, silence_s: float) -> None:
        super().__init__(
            f"the agent at {path} has not responded for {silence_s:g} s: it is stopped, or hangs; "
            "see systemctl status l2sync"
        )


class RequestFailed(AgentError):
    """The agent has refused a request. ``code`` is stable; the text is for people."""

    def __init__(self, code: str, text: str) -> None:
        super().__init__(text)
        self.code = code
