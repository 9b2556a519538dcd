"""What setup.cfg cannot say: a version that names the commit, packages made of the checkout only, the C module."""

import re
import shutil
import subprocess
from pathlib import Path

from setuptools import Extension, setup
from setuptools.command.build_py import build_py

HERE = Path(__file__).resolve().parent
NAMED = re.compile(r'(?<=^__version__ = ")[^"+]+', re.MULTILINE)


def version() -> str:
    """As the package says it, and in a checkout the commit: 0.1.0+g70f57990, 0.1.0+g70f57990.changed."""
    number = NAMED.search((HERE / "l2sync/__init__.py").read_text())[0]
    if not (HERE / ".git").exists():
        return number
    # Root installs what is in a user's checkout.
    command = ["git", "-c", f"safe.directory={HERE}", "-C", HERE, "describe", "--always", "--exclude=*", "--abbrev=8"]
    try:
        commit = subprocess.run([*command, "--dirty=.changed"], capture_output=True, text=True, check=True).stdout
    except (OSError, subprocess.CalledProcessError):
        return number
    return f"{number}+g{commit.strip()}"


class Build(build_py):
    """Builds anew, whatever a former build has left; the package that comes of it knows its version."""

    def run(self) -> None:
        if not self.editable_mode:
            # Modules that were removed since would be installed again.
            shutil.rmtree(self.build_lib, ignore_errors=True)
        super().run()
        made = Path(self.build_lib, "l2sync/__init__.py")
        if not self.editable_mode:
            made.write_text(NAMED.sub(self.distribution.get_version(), made.read_text()))


NATIVE = Extension(
    "l2sync.native._compiled",
    sources=[f"l2sync/native/{name}.c" for name in ("module", "aead", "erasure", "files", "mmsg")],
    depends=["l2sync/native/compiled.h"],
    libraries=["crypto", "isal"],
    extra_compile_args=["-O2", "-Wall", "-Wextra", "-fvisibility=hidden", "-fstack-protector-strong"],
    py_limited_api=True,
    # Without a compiler or these libraries, the Python twins run, and `l2sync check` warns of it.
    optional=True,
)

setup(
    version=version(),
    cmdclass={"build_py": Build},
    ext_modules=[NATIVE],
    options={"bdist_wheel": {"py_limited_api": "cp311"}},
)
