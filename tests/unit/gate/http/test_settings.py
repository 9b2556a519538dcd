"""Settings of what speaks HTTP: what is unsafe is refused, with what to set."""

from __future__ import annotations

from pathlib import Path

import pytest

from l2sync.consensus.foreign import is_url
from l2sync.gate.http.server import open_sockets
from l2sync.gate.http.settings import GateSettings, HttpSettings
from l2sync.system.settings import SettingsError


@pytest.mark.parametrize(
    ("settings", "key", "reason"),
    [
        (HttpSettings(listen=("localhost",)), "listen", "localhost is not an IP address with a port"),
        (HttpSettings(certificate="c"), "key", "it is missing"),
        (HttpSettings(ca="c"), "certificate", "ca needs it"),
        (HttpSettings(foreign=("http://other:9000",)), "foreign", "not a URL with an IP address"),
        (HttpSettings(foreign=("http://10.0.0.9:9000/",)), "foreign", "not a URL with an IP address"),
        (HttpSettings(listen=()), "listen", "it is empty"),
        (GateSettings(members={"web1": "http://["}), "members", "not the URL of a host"),
        (GateSettings(groups=("",)), "groups", "part of a path"),
        (GateSettings(groups=("a/b",)), "groups", "part of a path"),
    ],
)
def test_what_can_not_work_is_told_with_its_key(settings: HttpSettings, key: str, reason: str) -> None:
    ((found, told),) = settings.faults()
    assert found == key and reason in told


def test_a_token_that_could_be_guessed_is_refused(tmp_path: Path) -> None:
    file = tmp_path / "token"
    for text in ("", "secret", "x y\0" * 9):
        file.write_text(text)
        with pytest.raises(SettingsError, match="openssl rand -hex 32"):
            HttpSettings(token_file=str(file)).token()
    with pytest.raises(SettingsError, match="No such file"):
        HttpSettings(token_file=str(tmp_path / "none")).token()


def test_messages_go_only_where_both_know_each_other() -> None:
    plain = HttpSettings(foreign=("http://10.0.0.8:9000",))
    assert plain.objection("http://10.0.0.8:9000") is None
    assert plain.objection("http://127.0.0.1:9000") is None
    assert "set token_file" in (plain.objection("http://10.0.0.9:10000") or "")
    assert HttpSettings(token_file="t").objection("http://10.0.0.9:10000") is None
    certified = HttpSettings(certificate="c", key="k", ca="a", token_file="t")
    assert certified.objection("https://10.0.0.9:10000") is None
    assert "https" in (certified.objection("http://10.0.0.9:10000") or ""), "the token would be sent in plain text"


@pytest.mark.parametrize(
    ("address", "is_one"),
    [
        *((url, True) for url in ("http://10.0.0.9:10000", "https://witness.example", "http://[::1]:10000")),
        *((name, False) for name in ("web1", "", "http://", "http:///x", "http://a:0", "http://a:99999", "ftp://a")),
        *((f"http://a{more}", False) for more in ("/", "?x", "#x", " b", "\n", ":x", "\u00fc", "@b")),
    ],
)
def test_an_address_is_the_url_of_a_host_or_none(address: str, is_one: bool) -> None:
    assert is_url(address) is is_one


def test_a_port_in_use_is_named() -> None:
    (first,) = open_sockets(HttpSettings(listen=("127.0.0.1:0",)))
    address = f"127.0.0.1:{first.getsockname()[1]}"
    with first, pytest.raises(SettingsError, match=f"{address} is in use by another program, or by another gate"):
        open_sockets(HttpSettings(listen=(address,)))


@pytest.mark.parametrize(
    ("listen", "url"),
    [
        (("0.0.0.0:9000",), "http://127.0.0.1:9000"),
        (("[::]:9000",), "http://[::1]:9000"),
        (("10.0.0.7:9000", "127.0.0.1:10000"), "http://127.0.0.1:10000"),
        (("10.0.0.7:9000",), "http://10.0.0.7:9000"),
    ],
)
def test_commands_on_this_host_prefer_an_address_that_only_it_can_use(listen: tuple[str, ...], url: str) -> None:
    assert HttpSettings(listen=listen).own_url() == url


def test_a_foreign_member_may_use_the_name_that_it_was_told() -> None:
    settings = GateSettings(names=("Gate.example",), members={"web1": "http://web1.example:10000"})
    assert settings.own_names() == {"gate.example", "web1.example"}
