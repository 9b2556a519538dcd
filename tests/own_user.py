"""The user who runs the tests."""

import os
import pwd

import pytest


def own_name() -> str:
    """The user's name. Skips the test or module if the uid has no passwd entry, as is usual in containers."""
    try:
        return pwd.getpwuid(os.geteuid()).pw_name
    except KeyError:
        pytest.skip("left out: a user with a passwd entry", allow_module_level=True)
