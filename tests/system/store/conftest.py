"""The fixtures of the store's unit tests."""

from tests.unit.store.conftest import pair, replica

__all__ = ["pair", "replica"]
