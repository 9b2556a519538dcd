"""The directory in memory that the integration tests use."""

from tests.integration.conftest import place

__all__ = ["place"]
