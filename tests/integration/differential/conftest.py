"""The servers that all differential tests share. See support.differential."""

from collections.abc import Iterator

import pytest
from support.differential import Servers, start_servers


@pytest.fixture(scope="session")
def servers() -> Iterator[Servers]:
    with start_servers() as started:
        yield started
