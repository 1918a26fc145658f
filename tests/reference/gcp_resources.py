"""The table of Google Cloud resources that have an IAM policy, from google-api-python-client's discovery documents.

Stored bindings must keep their meaning. So a row is never dropped, and a relative name never gets another service.
"""

import json
import re
import runpy
from collections import defaultdict
from collections.abc import Iterator
from importlib.resources import files
from typing import Any

from support.checkout import ROOT

FILE = ROOT / "engines/gcp/resource_table.py"

Row = tuple[str, str, str, str]

_HEADER = """\
\"""The Google Cloud resources that have an IAM policy. `make reference` generates this from discovery documents.\"""

# ruff: noqa: E501
# fmt: off
# The pattern of the relative name, the service, the API's base path, and the style of its requests (`resources.py`).
# A service's first row for a pattern has the version to use.
RESOURCE_TYPES: tuple[tuple[str, str, str, str], ...] = (
"""

_MIDDLE = """)

# The service of a relative name that several services have, if it was once unambiguous.
DEFAULT_SERVICES: dict[str, str] = {
"""

_UNLISTED = {
    ("beyondcorp", "v1", "get"): "appConnections appConnectors appGateways clientConnectorServices",
    ("beyondcorp", "v1alpha", "get"): "applicationDomains applications connections connectors",
    ("datacatalog", "v1", "post_body"): "entryGroups tagTemplates",
    ("dataplex", "v1", "get"): "lakes/*/content lakes/*/contentitems lakes/*/environments",
    ("eventarc", "v1", "get"): "kafkaSources",
    ("healthcare", "v1beta1", "get"): "datasets/*/annotationStores",
    ("networkconnectivity", "v1", "get"): "serviceClasses serviceConnectionMaps serviceConnectionPolicies",
    ("notebooks", "v1", "get"): "runtimes",
}
"""The collections of a location that Vault accepts, and whose policy methods the documents no longer have."""

_VAULT_DEFAULTS: dict[str, str] = {"projects/*/locations/*/datasets/*": "healthcare"}
"""The relative names that only one service has in Vault."""


def _walk(resource: dict[str, Any]) -> Iterator[dict[str, Any]]:
    yield resource.get("methods", {})
    for child in resource.get("resources", {}).values():
        yield from _walk(child)


def _style(read: dict[str, Any], suffix: str) -> str:
    if suffix == "/iam":
        return "storage" if "optionsRequestedPolicyVersion" in read["parameters"] else "object"
    if suffix == "/getIamPolicy":
        return "compute"
    if read["httpMethod"] == "GET":
        return "get"
    return "post_body" if "request" in read else "post_query"


def _document_rows(document: dict[str, Any]) -> Iterator[Row]:
    for methods in _walk(document):
        if "getIamPolicy" not in methods or "setIamPolicy" not in methods:
            continue
        read = methods["getIamPolicy"]
        path = re.sub(r"\{[^}]*\}", "*", document["servicePath"] + read.get("flatPath", read["path"]))
        parts = re.fullmatch(r"((?:\w+/)??(?:v\d\w*|alpha|beta))/(.+)([:/]getIamPolicy|/iam)", path)
        assert parts, f"{read['id']} has a new form of path"
        assert document["rootUrl"] == f"https://{document['name']}.googleapis.com/"
        base, pattern, suffix = parts.groups()
        if pattern != "*":  # Identity-Aware Proxy does not describe its names
            yield pattern, document["name"], base, _style(read, suffix)


def _current_rows() -> Iterator[Row]:
    for file in (files("googleapiclient") / "discovery_cache/documents").iterdir():
        if b'"setIamPolicy"' in (content := file.read_bytes()):
            yield from _document_rows(json.loads(content))
    yield "projects/*/datasets/*", "bigquery", "bigquery/v2", "dataset"
    for api, collections in _UNLISTED.items():
        yield from ((f"projects/*/locations/*/{name}/*", *api) for name in collections.split())


def _rank(row: Row) -> tuple[Any, ...]:
    """Order a resource's versions: stable before beta and alpha, and then the latest first."""
    pattern, service, base, _ = row
    major = re.search(r"v(\d+)", base)
    return pattern, service, "alpha" in base, "beta" in base, -int(major[1]) if major else 0, row


def _services(rows: set[Row]) -> dict[str, set[str]]:
    services = defaultdict(set)
    for pattern, service, *_ in rows:
        services[pattern].add(service)
    return services


def source() -> str:
    """Return what FILE should contain."""
    previous = runpy.run_path(str(FILE)) if FILE.exists() else {}
    previous_rows = set(previous.get("RESOURCE_TYPES", ()))
    rows = previous_rows | set(_current_rows())
    services = _services(rows)
    defaults = _VAULT_DEFAULTS | previous.get("DEFAULT_SERVICES", {})
    for pattern, earlier in _services(previous_rows).items():
        if len(earlier) == 1 < len(services[pattern]):
            (defaults[pattern],) = earlier
    types = "".join(f"    ({json.dumps(row)[1:-1]}),\n" for row in sorted(rows, key=_rank))
    entries = "".join(f'    "{pattern}": "{service}",\n' for pattern, service in sorted(defaults.items()))
    return f"{_HEADER}{types}{_MIDDLE}{entries}}}\n"
