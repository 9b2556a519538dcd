"""The fixture of the command's unit tests."""

from tests.unit.cli.conftest import l2sync

__all__ = ["l2sync"]
