"""The generated pages in docs/reference/ match the product's declarations."""

import re

import pytest
from reference import metrics
from reference.generate import SOURCE_TABLES, generated_pages, stored_pages
from support.released import LAST_RELEASE, RELEASED, RELEASES


@pytest.mark.slow
def test_the_generated_reference_is_current() -> None:
    expected, stored = generated_pages(), stored_pages()
    outdated = sorted(name for name in expected.keys() | stored.keys() if expected.get(name) != stored.get(name))
    assert not outdated, "run `make reference`"
    for table in SOURCE_TABLES:
        assert table.FILE.read_text() == table.source(), "run `make reference`"


def test_the_generator_finds_every_metric_that_released_nodes_expose() -> None:
    api = (RELEASED / f"api-{RELEASES[LAST_RELEASE]}.txt").read_text()
    released = re.findall(r"^metric (\S+) (\w+):", api, re.MULTILINE)
    page = metrics.pages()["metrics.md"]
    assert released
    missing = [name for name, kind in released if f"| `{name}` | {kind} |" not in page]
    assert missing == ["holdfast_doubtful_requests_total"]  # the change log announces its removal
