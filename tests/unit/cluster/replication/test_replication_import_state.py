"""The import state applies on a performance secondary, which cannot change it."""

import pytest
from support.virtual.clusters import primary_and_secondary
from support.virtual.virtual_time import virtual

from holdfast.core.imports.state import check_activated
from holdfast.proto.errors import FailedPrecondition, Unavailable
from holdfast.storage.transaction import Transaction

DIGEST = {"digest": "a" * 64}


@virtual
async def test_a_secondary_follows_the_import_state_of_its_primary() -> None:
    async with primary_and_secondary() as (primary, secondary):
        with pytest.raises(FailedPrecondition, match="secondary"):
            await secondary.ask("update", "sys/import/begin", DIGEST)
        await primary.ask("update", "sys/import/begin", DIGEST)
        await primary.enable_kv("kv")
        await secondary.catch_up(primary)
        with pytest.raises(Unavailable, match="import"):
            await secondary.ask("read", "kv/data/x")

        await primary.ask("update", "sys/import/finish", DIGEST)
        await secondary.catch_up(primary)
        assert (await secondary.ask("read", "kv/data/x"))["data"] == {"a": 1}
        with pytest.raises(FailedPrecondition, match="secondary"):
            await secondary.ask("update", "sys/import/activate")
        with pytest.raises(FailedPrecondition, match="not activated"):
            await check_activated(Transaction(secondary.consensus, secondary.open_barrier()))

        await primary.ask("update", "sys/import/activate")
        await secondary.catch_up(primary)
        await check_activated(Transaction(secondary.consensus, secondary.open_barrier()))
