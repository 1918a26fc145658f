"""The page of the differences from Vault, generated from the lists of the differential tests."""

from support.differential.known import FOLDER, GENERAL, KnownDifference, load_known

from reference.markdown import literal, page, table

INTRODUCTION = """\
These are the differences in the API in [Vault mode](vault-mode.md), apart from added fields and
[unsupported features](vault-api.md#supported-features). The page of an engine or auth method has its own limits.

The tests in `tests/integration/differential` send the same requests to Holdfast and to Vault 1.21, and compare the
statuses and whole responses. They accept only the rows that name fields, and such a row fails them if it no longer
differs. They also allow added fields that are not null, other warnings, another order in lists, and other wording after
the phrase that clients match in an error. Random and measured values are compared by type."""


def pages() -> dict[str, str]:
    """Return the page, by file name."""
    areas = sorted((path.stem for path in FOLDER.glob("*.yaml")), key=lambda area: (area != GENERAL, area))
    rows = [_row(entry) for area in areas for entry in load_known(area)]
    differences = table(["requests", "fields", "difference", "reason"], rows)
    return {"vault-differences.md": page("Differences from Vault", INTRODUCTION, differences)}


def _row(entry: KnownDifference) -> list[str]:
    globs = [", ".join(map(literal, globs)) for globs in (entry.requests, entry.fields)]
    return [*globs, *(" ".join(text.split()) for text in (entry.difference, entry.reason))]
