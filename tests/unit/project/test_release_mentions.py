"""The manual describes a new cluster of this release. Feature levels and old releases belong on the upgrade's page."""

import re
from fnmatch import fnmatch

import pytest
from support.checkout import ROOT, tracked
from support.released import RELEASES

from holdfast import __version__

ABOUT_RELEASES = (
    "docs/development/*",
    "docs/getting-started/install.md",  # lists the releases
    "docs/operations/duplicate-keys.md",  # repairs the data of earlier releases
    "docs/operations/upgrade*",
)
"""The pages whose subject is an upgrade or development."""

USE_THE_TERM = (
    "docs/concepts/glossary.md",
    "docs/getting-started/new-for-vault-operators.md",
    "docs/operations/debian-package.md",  # upgrades the package
    "docs/reference/api/sys.md",
    "docs/reference/commands.md",
    "docs/reference/sys-paths.md",
)
"""The pages that list every term, command or route, or that include an upgrade. They name no level."""

_TESTED_PROGRAMS = "docs/reference/tested-programs.md"
_PROGRAM_AND_VERSION = re.compile(r"(?m)^\| [^|]+ \| [\d.]+ \|")
"""Another program's version can equal a release's."""

_TERM = re.compile(r"\bfeature\s+levels?\b", re.IGNORECASE)
_LEVEL = re.compile(r"\blevels?\s+\d\b", re.IGNORECASE)
_RELEASE = re.compile(rf"(?<![\w.])(?:{'|'.join(map(re.escape, RELEASES))})(?!\.?\d)")


def find_mentions(text: str, *, may_use_term: bool = False) -> list[str]:
    """Return the feature levels and old releases that a page's reader sees."""
    visible = re.sub(r"\]\([^)]*\)", "", text)
    patterns = (_LEVEL, _RELEASE) if may_use_term else (_TERM, _LEVEL, _RELEASE)
    return [found for pattern in patterns for found in pattern.findall(visible)]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("It needs [feature\nlevel](upgrade.md#feature-level) 6.", ["feature\nlevel", "level 6"]),
        ("Releases up to 0.6.0.", ["0.6.0"]),
        ("Allow 10.0.1.0/24 and 0.1.0.0/16, use the plugin v0.7.0, and [upgrade](from-0.6.0.md).", []),
    ],
)
def test_mentions_are_found(text: str, expected: list[str]) -> None:
    assert find_mentions(text) == expected


def test_task_and_concept_pages_mention_no_feature_level_or_old_release() -> None:
    pages = {page.relative_to(ROOT).as_posix(): page.read_text() for page in tracked("docs/*.md")}
    pages[_TESTED_PROGRAMS] = _PROGRAM_AND_VERSION.sub("", pages[_TESTED_PROGRAMS])
    mentions = {
        name: found
        for name, text in pages.items()
        if not any(fnmatch(name, pattern) for pattern in ABOUT_RELEASES)
        and (found := find_mentions(text, may_use_term=name in USE_THE_TERM))
    }
    assert "docs/concepts/leases.md" in pages
    assert not mentions, "move these facts to docs/operations/upgrade.md"


def test_installation_page_lists_each_release_and_installs_this_version() -> None:
    page = (ROOT / "docs/getting-started/install.md").read_text()
    for release, commit in RELEASES.items():
        assert f"| {release} | `{commit}` |" in page
    assert set(re.findall(r"holdfast(?:_[a-z]+)?[-_:](\d+\.\d+\.\d+)", page)) == {__version__}
