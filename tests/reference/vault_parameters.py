"""The page of Vault's parameters that Holdfast rejects or ignores."""

from holdfast.core.mounts.vault_parameters import CLASSIFICATION, OPENBAO_RESTRICTIONS, Classification, Rejected
from reference.markdown import literal, page, prose, table

INTRODUCTION = """\
Every parameter in the OpenAPI document of Vault 1.21, on a path that Holdfast serves, is in one of three classes:

| class | behaviour |
|---|---|
| implemented | It is in the [HTTP API reference](api/README.md) and is not listed here. |
| rejected | The request fails with status 400, unless the value is empty, false, zero or one of those listed. |
| ignored | Ignoring it cannot widen access. The response has a warning that names it. |

The restrictions that only OpenBao has are rejected too. So is a
[misspelled parameter](vault-api.md#misspelled-parameters). Any other parameter is ignored with a warning. The gRPC API
rejects every parameter that is not implemented, unless its value is empty."""


def pages() -> dict[str, str]:
    """Return the page, by file name."""
    sections = [
        f"## `{mount}/`\n"
        + table(["parameters", "class", "reason"], map(_row, (*entries, *OPENBAO_RESTRICTIONS.get(mount, ()))))
        for mount, entries in CLASSIFICATION.items()
    ]
    return {"vault-parameters.md": page("Vault parameters that are not implemented", INTRODUCTION, *sections)}


def _row(entry: Classification) -> list[str]:
    names = ", ".join(map(literal, entry.names.split()))
    if entry.paths != "*":
        names += " at " + ", ".join(map(literal, entry.paths.split()))
    if not isinstance(entry, Rejected):
        return [names, "ignored", prose(entry.reason)]
    exceptions = ", except " + ", ".join(map(literal, entry.accepts)) if entry.accepts else ""
    return [names, f"rejected{exceptions}", prose(entry.reason)]
