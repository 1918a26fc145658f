"""`unsent apply` writes a secret only if the primary can decrypt it."""

from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.failover import Failover

from holdfast.core.recovery.unsent.transit_keys import TransitKeys

KEY = "transit/keys/k"


async def write(node: CoreNode, path: str, /, **data: Any) -> None:
    node.time += 0.01
    await node.ask("update", path, data)


async def put(node: CoreNode, value: str, name: str = "x") -> None:
    await write(node, f"secret/data/{name}", data={"value": value})


async def get(node: CoreNode, name: str = "x") -> str:
    return (await node.ask("read", f"secret/data/{name}"))["data"]["value"]


async def start(*, has_key: bool = True, **settings: Any) -> Failover:
    sites = await Failover.start()
    await write(sites.london, "sys/mounts/transit", type="transit")
    await put(sites.london, "common")
    if has_key:
        await write(sites.london, KEY, **settings)
        await write(sites.london, f"{KEY}/config", deletion_allowed=True)
        await write(sites.london, "secret/metadata/x", key="transit/k")
    await sites.promote()
    return sites


async def rotate_and_put(node: CoreNode, value: str) -> None:
    await write(node, f"{KEY}/rotate")
    await put(node, value)


async def find_reason(sites: Failover) -> str:
    [change] = (await sites.unsent.list_changes("secret/x")).changes
    assert change["status"] == "blocked"
    return change["reason"]


@pytest.mark.parametrize("key_type", ["aes256-gcm96", "rsa-2048"])
async def test_secret_follows_the_key_version_that_it_needs(key_type: str) -> None:
    sites = await start(type=key_type)
    await rotate_and_put(sites.london, "london")
    await write(sites.london, f"{KEY}/config", min_decryption_version=2)
    assert not (await sites.unsent.apply("secret", force=True)).applied
    await sites.unsent.apply()
    assert await get(sites.paris) == "london"
    assert await sites.listed() == {KEY: "delete conflict"}


@pytest.mark.parametrize("is_forced", [False, True])
@pytest.mark.parametrize("is_written", [False, True])
async def test_secret_stays_if_both_clusters_created_its_key(is_written: bool, is_forced: bool) -> None:
    sites = await start(has_key=False)
    await write(sites.london, KEY)
    await write(sites.london, "secret/metadata/x", key="transit/k")
    await write(sites.paris, KEY)
    if is_written:
        await put(sites.paris, "paris")
    await sites.unsent.apply(force=is_forced)
    assert (await sites.paris.ask("read", "secret/data/x", {"version": 1}))["data"] == {"value": "common"}
    assert "is another one" in await find_reason(sites)


@pytest.mark.parametrize("is_forced", [False, True])
async def test_secret_stays_if_both_clusters_rotated_its_key(is_forced: bool) -> None:
    sites = await start()
    await rotate_and_put(sites.london, "london")
    await write(sites.paris, f"{KEY}/rotate")
    await sites.unsent.apply(force=is_forced)
    assert await get(sites.paris) == "common"
    assert "is another one" in await find_reason(sites)


@pytest.mark.parametrize("removal", ["retired", "deleted", "unmounted"])
async def test_secret_stays_if_the_primary_no_longer_has_its_key_version(removal: str) -> None:
    sites = await start()
    await put(sites.london, "london", "y")
    await write(sites.london, "secret/metadata/y", key="transit/k")
    if removal == "retired":
        await write(sites.paris, f"{KEY}/rotate")
        await write(sites.paris, f"{KEY}/config", min_decryption_version=2)
    else:
        await sites.paris.ask("delete", KEY if removal == "deleted" else "sys/mounts/transit")
    await sites.unsent.apply()
    assert await sites.listed() == {"secret/y": "write blocked"}


async def test_key_in_a_moved_mount_is_found() -> None:
    sites = await start()
    await rotate_and_put(sites.london, "london")
    await sites.paris.ask("update", "sys/remount", {"from": "transit", "to": "keys"})
    await sites.unsent.apply()
    assert await get(sites.paris) == "london"


async def test_version_that_the_former_primary_retired_does_not_block_its_secret() -> None:
    sites = await start()
    await rotate_and_put(sites.london, "old")
    await rotate_and_put(sites.london, "london")
    await write(sites.london, f"{KEY}/config", min_decryption_version=3)
    await sites.unsent.apply()
    assert await get(sites.paris) == "london"


async def test_secret_that_was_applied_without_its_key_is_listed_until_it_is_written(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def find_none(*_: object) -> str:
        return ""

    sites = await start()
    await rotate_and_put(sites.london, "london")
    await write(sites.paris, f"{KEY}/rotate")
    with monkeypatch.context() as as_in_0_8:
        as_in_0_8.setattr(TransitKeys, "find_obstacle", find_none)
        await sites.unsent.apply()
    assert "the primary has this value" in await find_reason(sites)
    await put(sites.paris, "london")
    assert await get(sites.paris) == "london"
    assert "secret/x" not in await sites.listed()
