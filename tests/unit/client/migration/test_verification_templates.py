"""A template whose value has a wildcard explains the lost capabilities on every path that it matches in Vault."""

import pytest

from holdfast.client.migration.verification.capabilities import match_by_wildcard_value

PATHS = ["pki/issue/", "pki/issue/web", "pki/issue/web/x", "pki/sign/web"]


@pytest.mark.parametrize(("value", "matched"), [("+", PATHS[:2]), ("w*", PATHS[1:3]), ("web", []), (None, [])])
def test_paths_that_a_wildcard_value_matches(value, matched):
    attributes = {} if value is None else {"identity.entity.name": value}
    assert match_by_wildcard_value("pki/issue/{{identity.entity.name}}", attributes, PATHS) == matched
