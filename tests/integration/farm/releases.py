"""What is deployed on the farm. Each release changes some files, adds some and drops some."""

from __future__ import annotations

import shutil
import zipfile
from collections.abc import Iterable
from pathlib import Path

FILES = 40


def write(place: Path, files: dict[str, str]) -> None:
    """Make a directory have these files alone, besides git's."""
    for old in place.glob("[!.]*"):
        shutil.rmtree(old) if old.is_dir() else old.unlink()
    for name, text in files.items():
        (place / name).parent.mkdir(parents=True, exist_ok=True)
        (place / name).write_text(text)


def pack(archive: Path, directory: str, files: dict[str, str]) -> None:
    with zipfile.ZipFile(archive, "w") as packed:
        for name, text in files.items():
            packed.writestr(f"{directory}/{name}", text)


def _parts(release: int) -> dict[str, str]:
    names = [f"parts/{number // 10}/{number}.php" for number in range(10 * release, 10 * release + FILES)]
    return {name: f"<?php // {name} of release {release}\n" for name in names}


def _requiring(names: Iterable[str]) -> str:
    """PHP code that fails unless all these files are there."""
    return "".join(f"require __DIR__ . '/{name}';\n" for name in sorted(names))


def plugin(release: int) -> dict[str, str]:
    parts = _parts(release)
    code = _requiring(parts)
    head = f"<?php\n/*\nPlugin Name: Shop\nVersion: {release}\n*/\n"
    return parts | {"shop.php": f"{head}{code}add_action('wp_footer', fn() => print('plugin {release};'));\n"}


def theme(release: int) -> dict[str, str]:
    # git writes file by file, and each host may show any of its steps. So a page needs only what both releases have.
    parts = _parts(release)
    code = _requiring(_parts(1).keys() & _parts(2).keys())
    page = f"<?php\n{code}wp_head();\necho 'theme {release};';\nwp_footer();\necho 'end';\n"
    return parts | {"style.css": "/* Theme Name: Farm */\n", "index.php": page}


def assets(release: int) -> dict[str, str]:
    parts = _parts(release)
    return parts | {"app.js": f"assets {release};" * (5000 + release) + "end"}
