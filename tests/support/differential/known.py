"""The lists of accepted differences, in tests/integration/differential/known."""

from collections.abc import Iterable
from fnmatch import fnmatchcase

import msgspec
import yaml
from support.checkout import ROOT
from support.differential.comparison import Difference

FOLDER = ROOT / "tests/integration/differential/known"
GENERAL = "general"
"""The area whose list also applies to every other area."""


class KnownDifference(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An accepted difference, and a row of the table in the documentation.

    requests: globs such as "GET pki/roles/*". fields: globs for `Difference.field`; none in uncompared.yaml.
    difference, reason: Markdown sentences for a Vault user.
    """

    requests: tuple[str, ...]
    fields: tuple[str, ...]
    difference: str
    reason: str


def load_known(area: str) -> list[KnownDifference]:
    """Return an area's list. An area without a file has no accepted differences."""
    path = FOLDER / f"{area}.yaml"
    return msgspec.convert(yaml.safe_load(path.read_text()), list[KnownDifference]) if path.exists() else []


def find_problems(
    observed: Iterable[tuple[str, Difference]], own: list[KnownDifference], inherited: list[KnownDifference]
) -> list[str]:
    """Describe each observed difference that is not listed, and each glob in `own` that matches no difference."""
    unused = {(entry, glob): None for entry in own for glob in (*entry.requests, *entry.fields)}
    unlisted: dict[tuple[str, str], str] = {}
    for request, difference in observed:
        listed = False
        for entry in (*own, *inherited):
            requests = [glob for glob in entry.requests if fnmatchcase(request, glob)]
            fields = [glob for glob in entry.fields if fnmatchcase(difference.field, glob)]
            if requests and fields:
                listed = True
                for glob in (*requests, *fields):
                    unused.pop((entry, glob), None)
        if not listed:
            unlisted.setdefault((request, difference.field), difference.detail)
    return [
        *(f"{request}: {field}: {detail}" for (request, field), detail in unlisted.items()),
        *(f"no longer differs, so remove it from the list: {glob} ({entry.difference:.60})" for entry, glob in unused),
    ]
