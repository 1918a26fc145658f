"""A query with too many parameters is rejected with the limit, not with advice about its encoding."""

import pytest

from holdfast.gateways.azure import requests as azure
from holdfast.gateways.vault import requests as vault
from holdfast.proto.errors import InvalidArgument


@pytest.mark.parametrize(("parse", "limit"), [(vault._query, 1000), (azure.query_of, 100)])
def test_query_limit_error_names_limit(parse, limit):
    assert parse(b"&".join([b"a=1"] * limit))
    with pytest.raises(InvalidArgument, match=f"the query has more than {limit} parameters"):
        parse(b"&".join([b"a=1"] * (limit + 1)))
