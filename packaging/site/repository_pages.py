"""A Sphinx extension for pages that are written for the repository, without any directive.

The navigation follows the manual's index pages, so there is no second list to maintain.
"""

import functools
import posixpath
import re
from pathlib import Path

from sphinx.application import Sphinx
from sphinx.errors import ExtensionError

_ROOT = Path(__file__).resolve().parents[2]
_HOME = "docs/README"
_OPERATIONS = "docs/operations/README"

_PARENTS = {
    "docs/recipes/README": "docs/recipes/",
    "docs/reference/api/README": "docs/reference/api/",
}
"""The pages that list a folder, whose pages appear below them."""

_LINK = re.compile(r"\[([^\]\n]+)\]\((?!\w+:)([^)#\s]+)(#[^)\s]*)?\)")


def setup(app: Sphinx) -> dict[str, bool]:
    """Register the extension."""
    app.connect("builder-inited", _check_navigation)
    app.connect("source-read", _adapt)
    return {"parallel_read_safe": True}


def _check_navigation(_app: Sphinx) -> None:
    listed = {_HOME}.union(*_build_groups().values(), *map(_list_children, _PARENTS))
    pages = {file.relative_to(_ROOT).with_suffix("").as_posix() for file in _ROOT.glob("docs/**/*.md")}
    if missing := sorted(pages - listed):
        raise ExtensionError(f"the navigation lacks {', '.join(missing)}: link to them in {_HOME} or {_OPERATIONS}")


def _adapt(_app: Sphinx, page: str, source: list[str]) -> None:
    def unlink_folder(link: re.Match[str]) -> str:
        return link[1] if (_ROOT / _resolve(page, link[2])).is_dir() else link[0]

    text = _LINK.sub(unlink_folder, source[0])
    title = re.search(r"(?m)^# .*\n", text)
    trees = ""
    if page == _HOME:
        trees = "".join(_format_tree(pages, caption) for caption, pages in _build_groups().items())
    elif page in _PARENTS:
        trees = _format_tree(_list_children(page))
    source[0] = text.replace(title[0], title[0] + trees, 1) if title else text


@functools.cache
def _build_groups() -> dict[str, list[str]]:
    """Return the pages of each group. A page belongs to the first group that links to it."""
    groups: dict[str, list[str]] = {}
    for heading, text in _split_sections(_HOME):
        if heading != "Operations":
            groups[heading] = _list_links(_HOME, text)
            continue
        groups[heading] = [_OPERATIONS]
        for topic, row in re.findall(r"(?m)^\| (.+?) \| (\[.*)$", _read(_OPERATIONS)):
            groups[f"{heading}: {topic}"] = _list_links(_OPERATIONS, row)
        for topic, section in _split_sections(_OPERATIONS):
            groups[f"{heading}: {topic}"] = _list_links(_OPERATIONS, section)
    seen: set[str] = set()
    for pages in groups.values():
        pages[:] = [page for page in pages if page not in seen]
        seen.update(pages)
    return groups


def _list_children(parent: str) -> list[str]:
    return [page for page in _list_links(parent, _read(parent)) if page.startswith(_PARENTS[parent])]


def _split_sections(page: str) -> list[tuple[str, str]]:
    return re.findall(r"(?ms)^## (.+?)\n(.*?)(?=^## |\Z)", _read(page))


def _list_links(page: str, text: str) -> list[str]:
    targets = [_resolve(page, target) for _, target, _ in _LINK.findall(text) if target.endswith(".md")]
    return list(dict.fromkeys(target.removesuffix(".md") for target in targets))


def _format_tree(pages: list[str], caption: str = "") -> str:
    options = [":hidden:", f':caption: "{caption}"'] if caption else [":hidden:"]
    return "\n".join(["```{toctree}", *options, "", *(f"/{page}" for page in pages), "```\n"])


def _resolve(page: str, target: str) -> str:
    return posixpath.normpath(posixpath.join(posixpath.dirname(page), target))


def _read(page: str) -> str:
    return (_ROOT / f"{page}.md").read_text(encoding="utf-8")
