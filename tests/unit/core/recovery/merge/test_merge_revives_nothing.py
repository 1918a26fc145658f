"""Without `-force`, nothing is added that the primary may have removed."""

from typing import Any

import pytest
from msgspec.structs import replace
from support.node.failover import Failover

from holdfast.cluster.replication.epochs import ALL_SHARED
from holdfast.proto.errors import NotFound


def rewrite_everything(sites: Failover) -> None:
    """Make every record of the old primary unsent, as a rotation of its data key does."""
    sites.fork = replace(sites.fork, after=0)


async def start(engine: str, path: str, **data: Any) -> Failover:
    sites = await Failover.start()
    await sites.london.ask("update", f"sys/mounts/{engine}", {"type": engine})
    await sites.london.ask("update", path, data)
    await sites.promote()
    return sites


async def status_of(sites: Failover, path: str) -> str:
    return (await sites.listed())[path]


async def test_new_tokenized_value_is_added_without_a_deleted_one() -> None:
    async def encode(value: str) -> dict[str, str]:
        return {"value": (await sites.london.ask("update", "transform/encode/r", {"value": value}))["encoded_value"]}

    sites = await start("transform", "transform/transformation/card", type="tokenization", allowed_roles="r")
    await sites.london.ask("update", "transform/role/r", {"transformations": "card"})
    deleted = await encode("deleted")
    await sites.promote()
    new = await encode("new")
    await sites.paris.ask("delete", "transform/tokens/r", {"token": deleted["value"]})
    rewrite_everything(sites)
    await sites.unsent.apply()
    assert await sites.paris.ask("update", "transform/decode/r", new) == {"decoded_value": "new"}
    assert await status_of(sites, "transform/transformation/card") == "write conflict"
    await sites.unsent.apply("transform", force=True)
    assert await sites.paris.ask("update", "transform/decode/r", deleted) == {"decoded_value": "deleted"}


@pytest.mark.parametrize("are_gaps_known", [True, False])
async def test_force_adds_a_missing_key_only_if_a_filter_may_have_excluded_it(are_gaps_known: bool) -> None:
    sites = await start("transit", "transit/keys/x")
    await sites.paris.ask("update", "transit/keys/x/config", {"deletion_allowed": True})
    await sites.paris.ask("delete", "transit/keys/x")
    sites.fork = replace(sites.fork, after=0, gaps=() if are_gaps_known else ALL_SHARED)
    assert await status_of(sites, "transit/keys/x") == ("write blocked" if are_gaps_known else "write conflict")
    await sites.unsent.apply("transit", force=True)
    assert ("transit/keys/x" in await sites.listed()) == are_gaps_known


async def test_new_issuer_does_not_bring_back_its_deleted_key() -> None:
    sites = await start("pki", "pki/keys/generate/internal", key_type="ec", key_name="k")
    await sites.london.ask("update", "pki/root/generate/existing", {"key_ref": "k", "common_name": "ca", "ttl": "1h"})
    await sites.paris.ask("delete", "pki/key/k")
    rewrite_everything(sites)
    await sites.unsent.apply()
    for folder in ("pki/keys", "pki/issuers"):
        with pytest.raises(NotFound):
            await sites.paris.ask("list", folder)


async def test_later_version_is_disabled_if_the_primary_disabled_the_latest() -> None:
    sites = await start("transit", "transit/keys/x")
    await sites.london.ask("update", "transit/keys/x/rotate")
    await sites.promote()
    await sites.london.ask("update", "transit/keys/x/rotate")
    await sites.paris.ask("update", "transit/versions/x/2", {"enabled": False})
    await sites.unsent.apply()
    assert not (await sites.paris.ask("read", "transit/versions/x/3"))["enabled"]


async def test_deleted_cubbyhole_secret_stays_deleted() -> None:
    sites = await start("transit", "cubbyhole/x", a="1")
    await sites.paris.ask("delete", "cubbyhole/x")
    rewrite_everything(sites)
    await sites.unsent.apply()
    with pytest.raises(NotFound):
        await sites.paris.ask("read", "cubbyhole/x")


async def test_cubbyhole_of_a_new_token_waits_for_the_token() -> None:
    sites = await start("transit", "transit/keys/x")
    token = await sites.london.token_by("auth/token/create", {"policies": ["default"]})
    await sites.london.ask("update", "cubbyhole/x", {"a": "1"}, token=token)
    assert sorted((await sites.listed()).values()) == ["write blocked", "write conflict"]
    await sites.unsent.apply("auth/token", force=True)
    await sites.unsent.apply("cubbyhole", force=True)
    assert await sites.paris.ask("read", "cubbyhole/x", token=token) == {"a": "1"}


async def test_token_that_the_primary_orphaned_does_not_get_its_parent_back() -> None:
    sites = await Failover.start()
    parent = await sites.london.token_by("auth/token/create")
    child = await sites.london.token_by("auth/token/create", token=parent)
    await sites.promote()
    await sites.paris.ask("update", "auth/token/revoke-orphan", {"token": parent})
    rewrite_everything(sites)
    await sites.unsent.apply()
    assert (await sites.paris.ask("read", "auth/token/lookup-self", token=child))["orphan"]
