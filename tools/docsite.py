"""What mkdocs does not do by itself for the documentation site: see mkdocs.yml.

Pages outside docs/ become part of the site, and a folder in the navigation is replaced by its pages.
"""

from __future__ import annotations

import posixpath
import re
from pathlib import Path
from typing import Any

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

ROOT = Path(__file__).parents[1]
OUTSIDE = {
    "README.md": "index.md",
    "CHANGELOG.md": "changelog.md",
    "CONTRIBUTING.md": "contributing.md",
}
"""Pages that lie outside of docs/, and what they are called on the site."""
MERMAID = ROOT / ".venv" / "share" / "mermaid.min.js"
_LINK = re.compile(r"(?<=\]\()([^)\s#:]+)(?=[)#])")


def on_config(config: MkDocsConfig) -> MkDocsConfig:
    """Put each folder's pages where the navigation names the folder."""
    config.nav = _opened(config.nav or [])
    if not MERMAID.exists():  # then browsers fetch it, as the theme has it
        config.extra_javascript.clear()
    return config


def _opened(nav: list[Any]) -> list[Any]:
    made = []
    for item in nav:
        if isinstance(item, str) and item.endswith("/"):
            made += _pages(item)
        elif isinstance(item, dict):
            made += [
                {name: _opened(inner) if isinstance(inner, list) else _pages(inner) if inner.endswith("/") else inner}
                for name, inner in item.items()
            ]
        else:
            made.append(item)
    return made


def _pages(folder: str) -> list[str]:
    names = sorted(path.name for path in (ROOT / "docs" / folder).glob("*.md"))
    return [folder + name for name in names if name != "README.md"]


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Add what lies outside of docs/."""
    for source, page in OUTSIDE.items():
        files.append(File.generated(config, page, content=_moved((ROOT / source).read_text(), source, page)))
    files.append(File.generated(config, "assets/site.css", abs_src_path=str(ROOT / "tools" / "docsite.css")))
    if MERMAID.exists():
        files.append(File.generated(config, "assets/mermaid.min.js", abs_src_path=str(MERMAID)))
    return files


def _moved(text: str, source: str, page: str) -> str:
    """Have the links of a page lead to the same places from where it stands on the site."""

    def link(found: re.Match[str]) -> str:
        target = posixpath.normpath(posixpath.join(posixpath.dirname(source), found[1]))
        there = OUTSIDE.get(target, target.removeprefix("docs/"))
        return posixpath.relpath(there, posixpath.dirname(page) or ".")

    return _LINK.sub(link, text)


def on_page_markdown(markdown: str, page: Page, config: MkDocsConfig, files: Files) -> str:
    """Rewrite links to the pages that lie outside of docs/."""
    place = page.file.src_uri
    return markdown if place in OUTSIDE.values() else _moved(markdown, f"docs/{place}", place)
