"""The resources that GCP bindings can name."""

from collections import Counter
from pathlib import Path

import pytest

from holdfast.engines.gcp import bindings
from holdfast.engines.gcp.resources import policy_endpoint

IRREGULAR_NAMES = {
    "apigeeregistry projects/locations/documents": "projects/x/locations/x/documents",
    "apigeeregistry projects/locations/runtime": "projects/x/locations/x/runtime",
    "binaryauthorization projects/policy": "projects/x/policy",
    "cloudkms projects/locations/ekmConfig": "projects/x/locations/x/ekmConfig",
    "compute projects/snapshots": "projects/x/global/snapshots/x",
    "logging locations/buckets/views": "projects/x/locations/x/buckets/x/views/x",
}


def test_table_covers_the_resource_types_of_vault() -> None:
    lines = Path(__file__).with_name("vault_resource_types.txt").read_text().splitlines()[1:]
    services_by_type = Counter(line.split()[1] for line in lines)
    assert len(lines) > 250
    for line in lines:
        service, kind = line.split()
        name = IRREGULAR_NAMES.get(line) or "/".join(f"{collection}/global" for collection in kind.split("/"))
        endpoint = policy_endpoint(f"//{service}.googleapis.com/{name}")
        assert endpoint is not None, line
        assert endpoint.service == service
        assert services_by_type[kind] > 1 or policy_endpoint(name) == endpoint


@pytest.mark.parametrize(
    "resource",
    [
        "projects/shop/locations/eu/services/ambiguous",
        "//other.test/projects/shop/datasets/d",
        "//run.googleapis.com/projects/shop/datasets/d",
        "projects/shop/datasets/..",
        "https://bigquery.googleapis.com/bigquery/v2/projects/shop/datasets/%2E%2E",
        "",
    ],
)
def test_unknown_or_ambiguous_name_is_rejected(resource: str) -> None:
    assert policy_endpoint(resource) is None


@pytest.mark.parametrize(
    ("first", "second", "is_same"),
    [
        ("projects/p/images/i", "https://www.googleapis.com/compute/beta/projects/p/global/images/i", True),
        ("buckets/b/objects/x/y", "https://storage.googleapis.com/storage/v1/b/b/o/x%2Fy", True),
        ("buckets/b", "//storage.googleapis.com/projects/_/buckets/b", True),
        (
            *(
                f"//{api}.googleapis.com/projects/p/locations/l/repositories/r"
                for api in ("artifactregistry", "dataform")
            ),
            False,
        ),
    ],
)
def test_bindings_are_compared_by_resource(first: str, second: str, is_same: bool) -> None:
    texts = (f'resource "{name}" {{ roles = ["roles/viewer"] }}' for name in (first, second))
    assert (bindings.subtract(*texts) == "") is is_same
