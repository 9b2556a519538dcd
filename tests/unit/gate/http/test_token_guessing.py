"""Guesses at a weak token of the hosts are limited, and keep out no host."""

from __future__ import annotations

import base64
from collections import Counter
from pathlib import Path
from random import Random

import httpx2
import pytest
import trio
from starlette.applications import Starlette

from l2sync.gate.http.failed_attempts import MOST
from l2sync.gate.http.token_strength import is_weak

from .test_access import app, ask, served

WEAK, STRONG = "passwordpassword", Random(1).randbytes(32).hex()


def guarded(place: Path, token: str) -> Starlette:
    (place / "token").write_text(token)
    return app(token_file=str(place / "token"), tokens=str(place / "tokens"))


async def attempt(asgi: Starlette, host: str, token: str, times: int = 1) -> int:
    """The status of the last attempt."""
    replies = [await ask(asgi, "/admin", host=host, authorization=f"Bearer {token}") for _ in range(times)]
    return replies[-1].status_code


@pytest.mark.parametrize(
    "token",
    [
        WEAK,
        "a" * 64,
        "0123456789abcdef" * 4,
        "correcthorsebatterystaple",
        "MySuperSecretPassword2024",
        "9f3c71e04ab2d658",
    ],
)
def test_what_people_make_up_is_weak(token: str) -> None:
    assert is_weak(token)


def test_generated_tokens_are_not() -> None:
    for data in (Random(seed).randbytes(32) for seed in range(200)):
        assert not any(map(is_weak, (data.hex(), data[:16].hex(), base64.b64encode(data).decode())))


async def test_a_right_guess_beyond_the_limit_looks_like_a_wrong_one(tmp_path: Path) -> None:
    asgi = guarded(tmp_path, WEAK)
    assert await attempt(asgi, "10.0.0.8", "x", MOST) == 401
    assert [await attempt(asgi, "10.0.0.8", token) for token in ("x", WEAK)] == [429, 429]
    assert await attempt(asgi, "10.0.0.9", WEAK, MOST + 1) == 200


async def test_a_strong_token_is_never_refused(tmp_path: Path) -> None:
    asgi = guarded(tmp_path, STRONG)
    assert await attempt(asgi, "10.0.0.8", "x", MOST + 1) == 429
    assert await attempt(asgi, "10.0.0.8", STRONG) == 200


async def test_a_stranger_in_the_same_ipv6_network_keeps_out_no_known_host(tmp_path: Path) -> None:
    asgi = guarded(tmp_path, WEAK)
    assert await attempt(asgi, "2001:db8::1", WEAK) == 200
    assert [await attempt(asgi, f"2001:db8::1:{number}", "x") for number in range(MOST + 1)][-1] == 429
    assert await attempt(asgi, "2001:db8::1", WEAK) == 200


async def test_a_program_with_a_removed_token_does_not_keep_out_its_host(tmp_path: Path) -> None:
    asgi = guarded(tmp_path, WEAK)
    assert await attempt(asgi, "10.0.0.8", "l2sync_removed", MOST + 1) == 429
    assert await attempt(asgi, "10.0.0.8", WEAK) == 200


@pytest.mark.slow
async def test_parallel_connections_get_no_more_guesses_and_an_open_one_goes_on(tmp_path: Path) -> None:
    (tmp_path / "token").write_text(WEAK)
    statuses = Counter[int]()

    async def get(client: httpx2.AsyncClient, token: str) -> int:
        status = (await client.get(f"{url}/admin", headers={"Authorization": f"Bearer {token}"})).status_code
        statuses[status] += 1
        return status

    async with (
        served(token_file=str(tmp_path / "token")) as url,
        httpx2.AsyncClient(timeout=None, limits=httpx2.Limits(keepalive_expiry=None)) as member,
        httpx2.AsyncClient(timeout=None) as guesser,
    ):
        await get(member, WEAK)
        async with trio.open_nursery() as nursery:
            for number in range(3 * MOST):
                nursery.start_soon(get, guesser, f"guess{number}")
        assert statuses == {200: 1, 401: MOST, 429: 2 * MOST}
        assert [await get(guesser, WEAK), await get(member, WEAK)] == [429, 200]
        assert [await get(member, "a guess through a proxy"), await get(member, WEAK)] == [429, 429]
