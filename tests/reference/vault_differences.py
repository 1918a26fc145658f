"""The page of the differences between Holdfast's and Vault's responses that the differential tests accept."""

from support.differential.known import FOLDER, GENERAL, KnownDifference, load_known

from reference.markdown import literal, page, table

INTRODUCTION = """\
The tests in `tests/integration/differential` send the same requests to Holdfast in [Vault mode](vault-mode.md) and to
Vault 1.21, and compare the statuses and whole responses. These tables are the only differences that the tests accept,
and a row that no longer differs fails them. The tests also allow added fields that are not null, other warnings,
another order in lists, and other wording after the phrase that clients match in an error. Random and measured values
are compared by type.

[Vault API compatibility](vault-api.md#differences-from-vault) lists the differences in operation, and
[Vault parameters](vault-parameters.md) the parameters that are not implemented."""


def pages() -> dict[str, str]:
    """Return the page, by file name."""
    areas = sorted((path.stem for path in FOLDER.glob("*.yaml")), key=lambda area: (area != GENERAL, area))
    sections = [
        f"## {literal(area)}\n" + table(["requests", "fields", "difference", "reason"], map(_row, load_known(area)))
        for area in areas
    ]
    return {"vault-differences.md": page("Differences from Vault's responses", INTRODUCTION, *sections)}


def _row(entry: KnownDifference) -> list[str]:
    globs = [", ".join(map(literal, globs)) for globs in (entry.requests, entry.fields)]
    return [*globs, *(" ".join(text.split()) for text in (entry.difference, entry.reason))]
