"""A Sphinx extension that replaces the search index with the sections' text, which `static/ranking.js` ranks.

Sphinx's own search needs every word of a question on the page, and does not weigh rare words more.
"""

import json
import posixpath
from collections import defaultdict
from pathlib import Path
from typing import Any

from docutils import nodes
from sphinx.application import Sphinx

_OTHER_PAGES = ("README", "SECURITY", "CHANGELOG", "benchmarks/RESULTS")
"""What users search besides docs/. Design pages are reached only by links."""

_sections: dict[str, list[dict[str, Any]]] = {}
_link_texts: defaultdict[str, set[str]] = defaultdict(set)


def setup(app: Sphinx) -> dict[str, bool]:
    """Register the extension."""
    app.connect("doctree-resolved", _collect)
    app.connect("build-finished", _write)
    return {"parallel_read_safe": True}


def _collect(app: Sphinx, document: nodes.document, page: str) -> None:
    app.env.metadata[page]["no-search"] = True  # Sphinx's own index would be discarded
    if not page.startswith("docs/") and page not in _OTHER_PAGES:
        return
    _sections[page] = [_describe(section) for section in document.findall(nodes.section)]
    for link in document.findall(nodes.reference):
        file, _, anchor = link.get("refuri", "").partition("#")
        if link.get("internal") and file:
            target = posixpath.normpath(posixpath.join(posixpath.dirname(page), file.removesuffix(".html")))
            _link_texts[f"{target}#{anchor}"].add(link.astext())


def _describe(section: nodes.section) -> dict[str, Any]:
    heading, *children = section.children
    parts = [child for child in children if not isinstance(child, (nodes.section, nodes.raw, nodes.compound))]
    return {
        "anchor": section["ids"][0],
        "heading": heading.astext(),
        "text": " ".join(word for part in parts for word in part.astext().split()),
        "hasCode": any(block for part in parts for block in part.findall(nodes.literal_block)),
    }


def _write(app: Sphinx, error: Exception | None) -> None:
    if error is not None:
        return
    for page, sections in _sections.items():
        sections[0]["anchor"] = ""
        for section in sections:
            section["linkTexts"] = sorted(_link_texts[f"{page}#{section['anchor']}"])
    pages = [{"name": page, "sections": sections} for page, sections in sorted(_sections.items())]
    Path(app.outdir, "searchindex.js").write_text(f"const PAGES = {json.dumps(pages)};\n")
