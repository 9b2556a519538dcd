"""Both implementations of the inner loops."""

import os

import pytest

from l2sync.native import twin


@pytest.fixture(scope="session")
def compiled():
    """The C module. Only a user without root may lack it: `tools/test` can't install a compiler for them."""
    try:
        from l2sync.native import _compiled
    except ImportError:
        if os.geteuid() == 0:
            raise
        pytest.skip("left out: the C module")
    return _compiled


@pytest.fixture(scope="session", params=["compiled", "twin"])
def native(request):
    return twin if request.param == "twin" else request.getfixturevalue("compiled")
