"""Renders the manual and the labs' texts as web pages, for a reader who has only the wheel.

A file is named by its path in the repository, so that the relative links between pages hold.  A
wheel has the folders `docs` and `examples` inside the package: see `hatch_build.py`.
"""

from __future__ import annotations

import html
import posixpath
import re
from functools import cache
from itertools import pairwise
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from markdown_it import MarkdownIt
from markdown_it.token import Token

import comitia

FOLDER: Final = "manual"
"""The folder of the explorer's site that holds the pages."""
USUAL_ADDRESS: Final = "http://127.0.0.1:8137/"
"""How a page links to the explorer; the rendered page links to the one that serves it."""
MEDIA_TYPES: Final = {
    ".md": "text/html",
    ".png": "image/png",
    ".svg": "image/svg+xml",
    **dict.fromkeys((".py", ".yml", ".json"), "text/plain"),
}
"""For each suffix of a source, the type of the file that the site has for it."""
TEMPLATE: Final = Path(__file__).parent / "web" / "manual.html"


@cache
def sources() -> dict[str, Path]:
    """Return each page, image, example and file for monitoring, by its path in the repository."""
    package = Path(comitia.__file__).parent
    root = package if (package / "docs").is_dir() else package.parents[1]
    files = [path for path in (root / "docs").rglob("*") if path.suffix != ".py"]
    files += (root / "examples").rglob("*.py")
    found = {path.relative_to(root).as_posix(): path for path in files}
    for path in package.glob("lab/*/README*.md"):
        found[f"src/comitia/{path.relative_to(package).as_posix()}"] = path
    return {name: path for name, path in sorted(found.items()) if path.suffix in MEDIA_TYPES}


def address(name: str) -> str:
    """Return the address of the source `name`, relative to the explorer's page."""
    return f"{FOLDER}/{_published(name)}"


def title(name: str) -> str:
    """Return the heading of the page `name`."""
    return sources()[name].read_text("utf-8").partition("\n")[0].removeprefix("# ")


def render(name: str) -> bytes:
    """Return the file that the site has for the source `name`."""
    if not name.endswith(".md"):
        return sources()[name].read_bytes()
    home = "../" * address(name).count("/")
    markdown = MarkdownIt("commonmark").enable("table")
    blocks = markdown.parse(sources()[name].read_text("utf-8"))
    for previous, block in pairwise(blocks):
        if previous.type == "heading_open":  # GitHub's anchors, to which the pages link
            previous.attrs["id"] = re.sub(r"[^\w -]", "", block.content.lower()).replace(" ", "-")
        for token in block.children or ():
            if token.type == "link_open":
                _redirect(token, name, home)
    is_chinese = ".zh." in name or "/zh/" in name
    text = TEMPLATE.read_text("utf-8")
    for mark, value in {
        "/*language*/": "zh-CN" if is_chinese else "en",
        "/*title*/": html.escape(title(name)),
        "/*home*/": f"{home}#contents",
        "/*back*/": "返回动画教程" if is_chinese else "Back to the course",
        "/*body*/": markdown.renderer.render(blocks, markdown.options, {}),
    }.items():
        text = text.replace(mark, value, 1)
    return text.encode()


def _published(name: str) -> str:
    return re.sub(r"\.md$", ".html", name)


def _redirect(link: Token, page: str, home: str) -> None:
    """Let `link` lead to the rendered page; to nothing if only the repository has its target."""
    written = str(link.attrs["href"])
    url = urlsplit(written)
    if written.startswith(USUAL_ADDRESS):
        link.attrs["href"] = home + written.removeprefix(USUAL_ADDRESS)
    elif url.path and not url.scheme:
        target = posixpath.normpath(posixpath.join(posixpath.dirname(page), url.path))
        if target in sources():
            link.attrs["href"] = url._replace(path=_published(url.path)).geturl()
        else:
            link.attrs = {"title": target}
