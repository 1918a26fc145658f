"""Errors for a KV path that is spelled for another interface."""

import pytest
from support.command import Holdfast
from support.running import Running

from holdfast.client import AsyncClient
from holdfast.proto.errors import NotFound

pytestmark = pytest.mark.slow


async def test_missing_secret_error_names_the_mount(running: Running) -> None:
    with running.client() as client:
        for read in (client.kv.get, client.kv.get_metadata):
            with pytest.raises(NotFound, match='in the mount "secret"'):
                read("payments/dev/db")
    async with AsyncClient(running.config()) as batching:
        (result,) = await batching.kv.get_many(["payments/dev/db"])
    assert 'in the mount "secret"' in str(result)


def test_search_below_api_path_names_the_short_path(holdfast: Holdfast) -> None:
    assert "`holdfast kv search secret/shop`" in holdfast("kv search secret/data/shop db", code=2)
