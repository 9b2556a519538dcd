"""Time arithmetic of the C module with a 32-bit time_t, as on Debian 12's i386 and armhf."""

import re
import subprocess
import sysconfig
from pathlib import Path

import pytest

from l2sync import native

SOURCES = Path(native.__file__).parent
PROGRAM = """
#include "compiled.h"
#define timespec narrow_timespec
struct timespec {{ int32_t tv_sec, tv_nsec; }};
{is_since}
int main(void) {{
    struct timespec now = {{1800000000, 5}};
    return !is_since(now, 1800000000000000005) || is_since(now, 1800000000000000006);
}}
"""


@pytest.mark.slow
@pytest.mark.skipif(native.SLOW_REASON is not None, reason="the C module isn't built here")
def test_a_recent_file_counts_as_recent(tmp_path):
    (is_since,) = re.findall(r"(?ms)^static int is_since\(.*?^}", (SOURCES / "files.c").read_text())
    command = ["gcc", f"-I{SOURCES}", f"-I{sysconfig.get_path('include')}", "-xc", "-", "-o", tmp_path / "program"]
    subprocess.run(command, input=PROGRAM.format(is_since=is_since), text=True, check=True)
    assert subprocess.run([tmp_path / "program"], check=False).returncode == 0
