"""`l2sync invite`, and `l2sync init --invite`."""

from __future__ import annotations

import io
import json
import os
import subprocess
import sys
import textwrap
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest

from l2sync.agent.config.file import TreeSection, load_config
from l2sync.agent.config.shared_settings import shared_settings
from l2sync.agent.config.template import configuration_text
from l2sync.agent.config.work_files import WORK_FILES
from l2sync.agent.host.key_file import add_key, read_keys, write_key
from l2sync.agent.host.key_steps import KEY_STEPS, KeySteps, check_of
from l2sync.agent.host.node_ids import NODES
from l2sync.cli.base.exit_codes import Failure
from l2sync.cli.setup.config_edit import edit_file
from l2sync.cli.setup.first_start import require_previewable, require_service
from l2sync.cli.setup.invitation import (
    END,
    Invitation,
    InvitationError,
    InvitedTree,
    SharedSettings,
    armor,
    format_invitation,
    parse_invitation,
)
from l2sync.schema.requests import success
from l2sync.schema.trees import RootAttributes
from tests.integration.test_earlier_version import unpack

from .conftest import FakeAgent

Run = Callable[..., tuple[int, str, str]]
KEY = bytes(range(32))
SAMPLE = Invitation("web", {1: KEY}, (InvitedTree("www", "/srv/www"),))
SHARED = {"owners": "name", "conflicts": "beside", "tombstone_days": 9, "ignore": ("*.swp",), "ignore_file": "any"}


def text_of(invitation: Invitation) -> str:
    return "".join(f"{line}\n" for line in format_invitation(invitation))


TEXT = text_of(SAMPLE)


@pytest.mark.parametrize(
    "data",
    [
        pytest.param(f"Welcome\x1b[0m\n-----\n{TEXT}Connection closed.\n".encode() + b"\xff", id="banner"),
        pytest.param(TEXT.replace("\n", "\r\n").encode(), id="ssh -t"),
        pytest.param(TEXT.encode("utf-8-sig"), id="BOM"),
        pytest.param(TEXT.encode("utf-16"), id="PowerShell"),
        pytest.param(textwrap.indent(TEXT, " \t\xa0").encode(), id="indented"),
        pytest.param(textwrap.indent(TEXT, "> ").encode(), id="quoted"),
        pytest.param(textwrap.fill(TEXT, 20).encode(), id="wrapped"),
        pytest.param(TEXT.replace("\n", " ").encode(), id="one line"),
        pytest.param(2 * TEXT.encode(), id="twice"),
    ],
)
def test_an_invitation_is_read_as_people_pass_it(data: bytes) -> None:
    assert parse_invitation(data) == SAMPLE


def test_no_truncated_or_altered_invitation_is_misread_or_quoted() -> None:
    lines = TEXT.splitlines()
    broken = [TEXT[:end] for end in range(len(TEXT) - 1)]
    broken += [TEXT[:at] + TEXT[at + 1 :] for at in range(len(TEXT)) if not TEXT[at].isspace()]
    broken += [
        TEXT.replace(lines[1], lines[1].swapcase()),
        TEXT + text_of(msgspec.structs.replace(SAMPLE, cluster="b")),
    ]
    for text in [*broken, f"1 {KEY.hex()}"]:
        with pytest.raises(InvitationError) as caught:
            parse_invitation(text.encode())
        assert not any(secret[:12] in str(caught.value) for secret in (*lines[1:-1], KEY.hex()))


@pytest.mark.parametrize(
    "change",
    [
        lambda data: data["trees"][0]["settings"].update(allow_identity=True),
        lambda data: data["trees"][0]["settings"].update(privileged=True),
        lambda data: data["trees"][0].update(root={"user": -1, "group": 0, "mode": 0}),
        lambda data: data.update(hook=[{"run": ["true"]}]),
        lambda data: data.update(keys={"1": "AAAA"}),
        lambda data: data.update(keys={}),
        lambda data: data.update(trees=[]),
    ],
)
def test_an_invitation_can_set_nothing_else(change: Callable[[dict[str, Any]], None]) -> None:
    data = json.loads(msgspec.json.encode(SAMPLE))
    change(data)
    with pytest.raises(InvitationError, match="does not accept"):
        parse_invitation("\n".join(armor(json.dumps(data).encode())).encode())


def test_the_defaults_of_an_invitation_are_those_of_a_tree() -> None:
    shared = msgspec.structs.asdict(SharedSettings())
    assert shared == {key: getattr(TreeSection("t", "/t"), key) for key in shared}


@pytest.fixture
def first(tmp_path: Path) -> Path:
    """The configuration of the inviting host."""
    place = tmp_path / "first"
    (place / "www").mkdir(parents=True)
    (place / "state").mkdir()
    write_key(place / "key")
    node = {"state_dir": f"{place}/state", "control_socket": f"{tmp_path}/s"}
    text = configuration_text(
        "web",
        f"{place}/key",
        "eth7",
        "web1",
        [("www", f"{place}/www")],
        settings={"cluster": {"ethertype": 0x88B6, "max_rate": "9Mbit"}, "node": node},
        tree_settings={"www": {**SHARED, "allow_identity": True, "privileged": True, "direction": "send"}},
    )
    (place / "c.toml").write_text(f'{text}[[hook]]\nrun = ["true"]\n')
    return place / "c.toml"


@pytest.fixture
def join(l2sync: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    """Runs init on the new host, with a text on standard input."""

    def run(text: str, *more: str) -> tuple[int, str, str]:
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(text.encode())))
        files = ["--config", tmp_path / "etc/c.toml", "--key-file", tmp_path / "etc/key"]
        return l2sync("init", *files, "--interface", "lo", "--invite", "-", *more)

    return run


def invitation_to(path: Path, root: RootAttributes | None = None) -> str:
    return text_of(Invitation("web", {1: KEY}, (InvitedTree("invited", str(path), root=root),)))


def test_a_new_host_gets_what_must_be_equal_and_nothing_of_the_other_host(
    l2sync: Run, join: Run, first: Path, tmp_path: Path
) -> None:
    status, text, err = l2sync("invite", "--config", first)
    assert status == 0 and "allow_identity (www), privileged (www)" in err
    assert join(text, "--tree", f"www={tmp_path}/here")[0] == 0
    config = load_config(tmp_path / "etc/c.toml")
    own = {"max_conflicts": 10, "keep_versions_days": 7, "keep_versions_size": config.trees[0].keep_versions_size}
    assert config.trees == (TreeSection("www", f"{tmp_path}/here", **own, **SHARED),)
    assert (config.cluster.name, config.cluster.ethertype, config.cluster.max_rate) == ("web", 0x88B6, "")
    assert (config.cluster.interface, config.hooks) == ("lo", ())
    assert read_keys(tmp_path / "etc/key") == read_keys(first.parent / "key")


FURTHER = {"keep_versions_days": 0, "max_conflicts": None, "max_delete_percent": 80, "close_wait_s": 600}


def tuned_invitation(l2sync: Run, first: Path) -> str:
    edit_file(first, {f"tree.www.{key}": value for key, value in (FURTHER | {"ignore": None}).items()}, str)
    return l2sync("invite", "--config", first)[1]


@pytest.mark.parametrize("was_set_up_alone", [False, True])
def test_a_new_host_gets_all_shared_settings_also_the_unset_ones(
    l2sync: Run, join: Run, first: Path, tmp_path: Path, was_set_up_alone: bool
) -> None:
    text, file, tree = tuned_invitation(l2sync, first), tmp_path / "etc/c.toml", f"www={tmp_path}/here"
    if was_set_up_alone:
        line = ["--config", file, "--key-file", tmp_path / "etc/key", "--interface", "lo", "--tree", tree]
        assert l2sync("init", *line, "--cluster", "mistake")[0] == 0
        assert load_config(file).trees[0].ignore == WORK_FILES
        (tmp_path / "etc/key").unlink()
    assert join(text, "--tree", tree)[0] == 0
    assert shared_settings(load_config(file).trees[0]) == shared_settings(load_config(first).trees[0])
    edit_file(file, {"tree.www.close_wait_s": 5}, str)
    assert "nothing changed" in join(text, "--tree", tree)[1]


@pytest.mark.slow
@pytest.mark.parametrize("release", ["dc18690b", "d030b3c9"])
def test_earlier_releases_and_this_one_read_each_others_invitations(
    l2sync: Run, join: Run, first: Path, tmp_path: Path, release: str
) -> None:
    (code := tmp_path / "code").mkdir()
    script = (
        "import sys; from l2sync.cli.setup.invitation import *; "
        "assert 'further' not in Invitation.__struct_fields__; "
        "print(*format_invitation(parse_invitation(sys.stdin.buffer.read())), sep='\\n')"
    )
    text = tuned_invitation(l2sync, first)
    assert text.endswith(f"{END}\n")
    command = [sys.executable, "-c", script]
    earlier = subprocess.run(command, cwd=unpack(release, code), input=text, text=True, capture_output=True, check=True)
    assert join(earlier.stdout, "--tree", f"www={tmp_path}/here")[0] == 0
    (tree,) = load_config(tmp_path / "etc/c.toml").trees
    assert (tree.tombstone_days, tree.ignore, tree.keep_versions_days) == (9, (), 7)


def test_further_settings_give_no_rights_and_are_not_lost_unnoticed() -> None:
    sent = {"www": {"privileged": True, "devices": True, "later": 1, "settle_ms": -1, "keep_versions_days": 30}}
    text = text_of(msgspec.structs.replace(SAMPLE, further=sent))
    assert parse_invitation(textwrap.indent(text, "> ").encode()).further == {"www": {"keep_versions_days": 30}}
    for at in range(text.index(TEXT)):
        with suppress(InvitationError):
            assert parse_invitation((text[:at] + text[at + 1 :]).encode()) == parse_invitation(text.encode())


def test_a_terminal_gets_no_invitation_without_force(l2sync: Run, first: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    status, out, err = l2sync("invite", "--config", first)
    assert (status, out) == (1, "") and "--force" in err
    assert parse_invitation(l2sync("invite", "--config", first, "--force")[1].encode()).cluster == "web"


def test_an_invitation_has_the_keys_that_count_during_a_rotation(l2sync: Run, first: Path) -> None:
    add_key(first.parent / "key")
    old, new = map(check_of, read_keys(first.parent / "key").values())
    for steps, wanted in ((KeySteps(), [1, 2]), (KeySteps(new), [2, 1]), (KeySteps(new, (old,)), [2])):
        KEY_STEPS.save(first.parent / "state", steps)
        assert list(parse_invitation(l2sync("invite", "--config", first)[1].encode()).keys) == wanted


def test_keys_that_the_agent_has_not_read_are_refused(l2sync: Run, first: Path, agent: FakeAgent) -> None:
    first.write_text(first.read_text().replace(load_config(first).node.control_socket, str(agent.path)))
    running = [{"id": 1, "check": check_of(read_keys(first.parent / "key")[1])}]
    agent.answer = lambda query: success({"node": {"keys": running}})
    assert l2sync("invite", "--config", first)[0] == 0
    add_key(first.parent / "key")
    status, out, err = l2sync("invite", "--config", first)
    assert (status, out) == (1, "") and "l2sync reload" in err


@pytest.mark.parametrize(
    ("text", "more", "code", "reason"),
    [
        ("", [], 1, "standard input: it is empty; did ssh"),
        (TEXT[:90], [], 1, "it is truncated"),
        (TEXT, ["--tree", "ww=/srv/www"], 64, "no tree named 'ww'; its trees: www"),
        (TEXT, ["--tree", "www=/a", "--tree", "www=/b"], 64, "two paths"),
        (TEXT, ["--cluster", "other"], 64, "for the cluster 'web'"),
        (TEXT, ["--start"], 64, "leave out --config"),
        (TEXT, ["--invite", "/no/such"], 1, "/no/such: No such file"),
        ("", ["--invite", TEXT], 64, "not the invitation itself"),
        ("", ["--invite", *TEXT.split()], 64, "no such option"),
        (invitation_to(Path("/etc")), [], 78, "this host's identity"),
        (invitation_to(Path("relative")), [], 78, "not an absolute path"),
    ],
    ids=lambda value: value if isinstance(value, str) and len(value) < 50 else "",
)
def test_bad_input_writes_nothing(
    join: Run, tmp_path: Path, text: str, more: list[str], code: int, reason: str
) -> None:
    status, out, err = join(text, *more)
    assert (status, out) == (code, "") and reason in err
    assert not (tmp_path / "etc").exists() and TEXT.splitlines()[1][:20] not in err


def test_another_key_is_never_overwritten(join: Run, tmp_path: Path) -> None:
    (tmp_path / "etc").mkdir()
    write_key(tmp_path / "etc/key")
    before = (tmp_path / "etc/key").read_bytes()
    status, _, err = join(invitation_to(tmp_path / "www"))
    assert status == 1 and "is not overwritten" in err
    assert (tmp_path / "etc/key").read_bytes() == before and os.listdir(tmp_path / "etc") == ["key"]


def test_a_corrected_line_sets_its_keys_and_keeps_the_users_edits(join: Run, tmp_path: Path) -> None:
    text, file = invitation_to(tmp_path / "www"), tmp_path / "etc/c.toml"
    assert join(text)[0] == 0
    edited = (file.read_text() + 'ignore = ["*.swp"]  # mine\n').replace("\n", "\r\n").encode("utf-8-sig")
    file.write_bytes(edited)
    assert "nothing changed" in join(text)[1]
    assert join(text, "--tree", "invited=/etc")[0] == join(text, "--node", "n" * 300)[0] == 78
    assert join(text, "--node", "\udcff")[0] == 78 and file.read_bytes() == edited
    status, out, _ = join(text, "--tree", f"invited={tmp_path}/other")
    assert status == 0 and "nothing changed" not in out
    assert "nothing changed" in join(text)[1], "an option that is left out keeps its value"
    assert file.read_bytes() == edited.replace(b'/www"', b'/other"')


def test_a_line_can_be_repeated_after_the_cluster_has_changed(join: Run, tmp_path: Path) -> None:
    file, www = tmp_path / "etc/c.toml", InvitedTree("www", f"{tmp_path}/www")
    assert join(text_of(Invitation("web", {1: KEY, 2: KEY[::-1]}, (www,))), "--privileged")[0] == 0
    (state := tmp_path / "state").mkdir()
    (tmp_path / "added").mkdir()
    added = f'[[tree]]\nname = "added"\npath = "{tmp_path}/added"\n'
    file.write_text(edited := file.read_text().replace("[node]", f'[node]\nstate_dir = "{state}"') + added)
    NODES.save(state, {"another host": 1})
    KEY_STEPS.save(state, KeySteps(check_of(KEY[::-1]), (check_of(KEY),)))
    www = msgspec.structs.replace(www, settings=SharedSettings(ignore=("*.tmp",)))
    later = Invitation("web", {2: KEY[::-1]}, (www, InvitedTree("added", "/srv/a"), InvitedTree("new", "/srv/new")))
    status, out, _ = join(text_of(later), "--privileged")
    assert status == 0 and "l2sync tree add new /srv/new" in out and file.read_text() == edited


def test_a_new_host_can_exclude_paths(join: Run, tmp_path: Path) -> None:
    invitation, file = invitation_to(tmp_path / "www"), tmp_path / "etc/c.toml"
    assert join(invitation, "--exclude", "/media/", "--exclude", "a=b")[0] == 0
    assert load_config(file).trees[0].exclude == ("/media/", "a=b")
    assert "nothing changed" in join(invitation, "--exclude", "/media/", "--exclude", "a=b")[1]
    assert join(invitation, "--exclude", "invited=*.iso")[0] == 0
    assert load_config(file).trees[0].exclude == ("*.iso",)


def test_with_several_trees_an_exclusion_names_its_tree(join: Run, tmp_path: Path) -> None:
    trees = tuple(InvitedTree(name, f"{tmp_path}/trees/{name}") for name in ("www", "conf"))
    invitation = text_of(Invitation("web", {1: KEY}, trees))
    status, _, err = join(invitation, "--exclude", "media/")
    assert status == 64 and "write TREE=PATTERN, with one of www, conf" in err
    assert join(invitation, "--exclude", "www=./media/")[0] == 78 and not (tmp_path / "etc").exists()
    assert join(invitation, "--exclude", "www=media/")[0] == 0
    assert [tree.exclude for tree in load_config(tmp_path / "etc/c.toml").trees] == [("media/",), ()]


def test_privileged_is_added_by_a_repeated_line(join: Run, tmp_path: Path) -> None:
    for more in ([], ["--privileged"], []):
        assert join(invitation_to(tmp_path / "www"), *more)[0] == 0
    assert load_config(tmp_path / "etc/c.toml").trees[0].privileged


@pytest.mark.root
@pytest.mark.parametrize("before", ["missing", "empty", "has files", "a user's link"])
def test_only_a_new_root_gets_the_clusters_owner_and_mode(join: Run, tmp_path: Path, before: str) -> None:
    root = tmp_path / "srv/www"
    if before != "missing":
        root.mkdir(parents=True)
    if before == "has files":
        (root / "file").touch()
    if before == "a user's link":
        root.symlink_to(root.rename(tmp_path / "elsewhere"))
        os.lchown(root, 12345, 12345)
    assert join(invitation_to(root, RootAttributes(12345, 12346, 0o2750)))[0] == 0
    status = root.stat()
    if before in ("missing", "empty"):
        assert (status.st_uid, status.st_gid, status.st_mode & 0o7777, status.st_mtime) == (12345, 12346, 0o2750, 0)
    else:
        assert status.st_uid == 0 and status.st_mtime > 0


def test_a_host_that_cannot_invite_names_itself(l2sync: Run, tmp_path: Path) -> None:
    status, _, err = l2sync("invite", "--config", tmp_path / "none.toml")
    assert status == 78 and f"{os.uname().nodename} can't invite" in err and "does not exist" in err


def test_files_are_not_merged_unseen_while_an_agent_runs_with_another_key(first: Path, agent: FakeAgent) -> None:
    first.write_text(first.read_text().replace(load_config(first).node.control_socket, str(agent.path)))
    config = load_config(first)
    agent.answer = lambda query: success({"node": {"keys": [{"id": 1, "check": check_of(KEY)}]}})
    require_previewable(config, [bytes(32)])
    (first.parent / "www/index.html").touch()
    require_previewable(config, [bytes(32), KEY])
    with pytest.raises(Failure, match="run systemctl stop l2sync"):
        require_previewable(config, [bytes(32)])


def test_an_owner_that_this_host_lacks_is_named(join: Run, tmp_path: Path) -> None:
    status, _, err = join(invitation_to(tmp_path / "www", RootAttributes("no-such-user", 0, 0o755)))
    assert status == 1 and "belongs to no-such-user:0" in err


@pytest.mark.root
def test_a_user_is_told_to_be_root(l2sync: Run, join: Run, first: Path, tmp_path: Path) -> None:
    tmp_path.chmod(0o700)
    lines = [partial(join, TEXT, "--tree", "www=/a", "--tree", "www=/b"), partial(l2sync, "invite", "--config", first)]
    for line in lines:  # imports the commands, while their files can be read
        line()
    os.seteuid(12345)
    try:
        results = [join(TEXT), lines[1]()]
        with pytest.raises(Failure, match="--start needs root"):
            require_service()
    finally:
        os.seteuid(0)
    assert all(status and "run this as root" in err for status, _, err in results)
