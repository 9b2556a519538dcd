"""Builds a container image from the Debian package: an OCI image layout in a tar file. It needs no container engine."""

from __future__ import annotations

import gzip
import hashlib
import json
import shutil
import subprocess
import sys
from datetime import datetime
from pathlib import Path
from typing import Any

from build_progress import step

from tests.rig.debian_roots import bootstrap, default_sources, lend_python

NAME, TAG = "localhost/l2sync", "latest"
"""With `localhost`, no engine pulls a stranger's image if this one is not loaded."""
_MEDIA_TYPE = "application/vnd.oci.image."
_FOR_SERVICES = frozenset({"dbus", "polkitd", "systemd"})
_ARCHITECTURES = {"armhf": "arm", "i386": "386", "ppc64el": "ppc64le"}
"""Where OCI's name differs from Debian's."""
_OF_BUILD_HOST = (
    *("etc/hostname", "etc/resolv.conf", "etc/machine-id", "etc/apt/sources.list.d/*"),
    *("etc/apt/apt.conf.d/*mmdebstrap", "etc/dpkg/dpkg.cfg.d/*mmdebstrap", "var/log/*"),
)
_UNUSED = ("dev/*", "usr/share/info/*", "usr/share/locale/*", "usr/share/man/*")
_PROCESS = {
    "Entrypoint": ["/usr/bin/l2sync"],
    "Cmd": ["run"],
    "Env": ["PATH=/usr/sbin:/usr/bin:/sbin:/bin", "LANG=C.UTF-8"],
    "ExposedPorts": {"5560/udp": {}},
    "Volumes": {"/var/lib/l2sync": {}},
}
Descriptor = dict[str, Any]


def build_image(package: Path, suite: str, scratch: Path, date: datetime) -> Path:
    """Build the image in a new directory; returns its file."""
    root, layout, image = scratch / "root", scratch / "layout", scratch / f"{package.stem}.oci.tar"
    (layout / "blobs/sha256").mkdir(parents=True)
    # Not from the cache, so that each image has Debian's latest security updates.
    with step(f"image 1/3: installing Debian {suite}"):
        dependencies = {entry.split()[0] for entry in control_field(package, "Depends").split(",")}
        bootstrap(suite, sorted(dependencies - _FOR_SERVICES), root)
    with step("image 2/3: adding the package"):
        add_python(root)
        add_package(package, root)
        clean(root, suite)
    with step("image 3/3: compressing"):
        write_layout(layout, archive(root), package, date)
        subprocess.run(["tar", "-cf", image, "-C", layout, *sorted(file.name for file in layout.iterdir())], check=True)
    return image


def control_field(package: Path, name: str) -> str:
    return subprocess.check_output(["dpkg-deb", "--field", package, name], text=True).strip()


def add_python(root: Path) -> None:
    """Copy the Python of the build, without what only builds and tests need."""
    unused = shutil.ignore_patterns("include", "share", "test", "idlelib", "tkinter", "site-packages", "*.a")
    for prefix, target in lend_python(root).items():
        shutil.copytree(prefix, root / target[1:], symlinks=True, ignore=unused)


def add_package(package: Path, root: Path) -> None:
    """Unpack it without its scripts, which need systemd."""
    files = subprocess.check_output(["dpkg-deb", "--fsys-tarfile", package])
    subprocess.run(["tar", "-x", "--keep-directory-symlink", "-C", root], input=files, check=True)
    (root / "usr/lib/l2sync/bin/python").symlink_to("/usr/local/bin/python{}.{}".format(*sys.version_info))
    python = ["chroot", str(root), "/usr/lib/l2sync/bin/python", "-I"]
    compile_all = ["-m", "compileall", "-q", "-x", "/pygments/lexers/", "/usr/lib/l2sync/site-packages"]
    subprocess.run([*python, *compile_all], check=True, umask=0o022)
    subprocess.run([*python, "-Bc", "import l2sync.native._compiled"], check=True)
    (root / "var/lib/l2sync").mkdir(mode=0o700)


def clean(root: Path, suite: str) -> None:
    """Remove what is unused, and what tells of the build host, such as its mirror and its proxy."""
    for path in [path for pattern in (*_OF_BUILD_HOST, *_UNUSED) for path in root.glob(pattern)]:
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink()
    (root / "etc/apt/sources.list").write_text(default_sources(suite))


def archive(root: Path) -> bytes:
    return subprocess.check_output(["tar", "-c", "--sort=name", "--numeric-owner", "-C", root, "."])


def write_layout(layout: Path, files: bytes, package: Path, date: datetime) -> None:
    """Write an image of one layer."""
    architecture = control_field(package, "Architecture")
    settings = {
        "created": f"{date:%Y-%m-%dT%H:%M:%SZ}",
        "os": "linux",
        "architecture": _ARCHITECTURES.get(architecture, architecture),
        "config": {**_PROCESS, "Labels": {"org.opencontainers.image.version": control_field(package, "Version")}},
        "rootfs": {"type": "layers", "diff_ids": [digest(files)]},
        "history": [{"created_by": "tools/package --image"}],
    }
    layer = add_blob(layout, "layer.v1.tar+gzip", gzip.compress(files, 4, mtime=0))
    config = add_blob(layout, "config.v1+json", json.dumps(settings).encode())
    content = {"schemaVersion": 2, "mediaType": f"{_MEDIA_TYPE}manifest.v1+json", "config": config, "layers": [layer]}
    manifest = add_blob(layout, "manifest.v1+json", json.dumps(content).encode())
    names = dict.fromkeys(("org.opencontainers.image.ref.name", "io.containerd.image.name"), f"{NAME}:{TAG}")
    documents = {
        "oci-layout": {"imageLayoutVersion": "1.0.0"},
        "index.json": {"schemaVersion": 2, "manifests": [{**manifest, "annotations": names}]},
        # For `docker load` without containerd's image store.
        "manifest.json": [{"Config": blob_path(config), "RepoTags": [f"{NAME}:{TAG}"], "Layers": [blob_path(layer)]}],
    }
    for name, document in documents.items():
        (layout / name).write_text(json.dumps(document))


def add_blob(layout: Path, kind: str, content: bytes) -> Descriptor:
    descriptor = {"mediaType": _MEDIA_TYPE + kind, "digest": digest(content), "size": len(content)}
    (layout / blob_path(descriptor)).write_bytes(content)
    return descriptor


def blob_path(descriptor: Descriptor) -> str:
    return f"blobs/{descriptor['digest'].replace(':', '/')}"


def digest(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"
