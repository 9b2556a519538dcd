"""The content that real agents hand out for the diffs in the preview of an undo or a restore."""

import os
import random
import tempfile
from pathlib import Path

import msgspec
import pytest

from l2sync.cli.base.connection import named
from l2sync.client.errors import RequestFailed
from l2sync.schema.browse import FileContent, PreviewContentQuery
from l2sync.schema.history import Deployment, DeploymentsQuery
from tests.rig.agents import Cluster

from .test_undo import MORE, Site

pytestmark = [pytest.mark.root, pytest.mark.slow]


@pytest.fixture(scope="module")
def two():
    """Given two hosts whose trees all users can reach."""
    with tempfile.TemporaryDirectory() as place:
        os.chmod(place, 0o755)
        with Cluster(2, Path(place), more=MORE) as made:
            (made.agents[0].tree / "first").write_text("first")
            made.start()
            made.flush()
            yield made


@pytest.fixture
def site(two):
    return Site(two, f"site{len(os.listdir(two.agents[0].tree))}")


def sides(site, name, before="@0", undo=""):
    query = PreviewContentQuery(named(f"www:{site.name}/{name}"), undo, float(before[1:]))
    return msgspec.json.decode(site.agents[0].request(query).data, type=tuple[FileContent, FileContent])


def test_the_earlier_content_comes_from_whoever_has_it(site):
    long = random.Random(1).randbytes(900_000) + bytes(100_000)
    (site.agents[0].tree / site.name / "long").write_bytes(long)
    before = site.run("mkdir d; for f in edited d/deleted moved same lost; do echo $PWD $f >$f; done; ln -s same link")
    site.run("for f in edited long lost added; do echo new >$f; done; rm -r d; mv moved there; ln -sfn there link")
    site.lose_versions("lost")
    listed = site.agents[0].request(DeploymentsQuery(named(f"www:{site.name}/added"))).data
    (deployment,) = msgspec.json.decode(listed, type=list[Deployment])
    for target in ({"before": before}, {"undo": deployment.id}):
        for name, now in {"edited": b"new\n", "d/deleted": b"", "moved": b""}.items():
            current, former = sides(site, name, **target)
            assert current.content == now and former.content.endswith(f" {name}\n".encode())
        assert sides(site, "long", **target)[1].content == long
        assert sides(site, "added", **target)[1] == FileContent()
        assert [side.attributes["target"] for side in sides(site, "link", **target)] == ["there", "same"]
        for name, reason in {"same": "would not change", "lost": "no host that could be asked keeps"}.items():
            with pytest.raises(RequestFailed, match=reason):
                sides(site, name, **target)
    with pytest.raises(RequestFailed, match="no deployment has the id"):
        sides(site, "edited", undo="nothing")


def test_what_not_every_user_could_or_can_read_is_withheld(site):
    names = ["was", "is", "gone", "acl", "was.d/f", "is.d/f", "is.d/gone/f"]
    before = site.run(
        f"mkdir -p was.d is.d/gone; for f in {' '.join(names)}; do echo secret $f >$f; done; chmod 700 was was.d;"
        "setfacl -m u:nobody:- acl; head -c 1100000 /dev/urandom >large"
    )
    site.run("chmod 700 is gone is.d; chmod 755 was was.d; setfacl -b acl")
    site.run("for f in was is acl was.d/f is.d/f large; do echo new >$f; done; rm -r gone is.d/gone")
    for name in [*names, "large"]:
        former = sides(site, name, before)[1]
        assert (former.withheld, former.content) == ("large" if name == "large" else "private", b""), name
