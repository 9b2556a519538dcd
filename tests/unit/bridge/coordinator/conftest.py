"""The members of a quorum in these tests work without threads."""

from tests.unit.agent.quorum.conftest import inline

__all__ = ["inline"]
