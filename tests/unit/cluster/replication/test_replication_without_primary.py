"""What a performance secondary does while its primary is unreachable."""

import asyncio
from typing import Any

import pytest
from cryptography import x509
from support.virtual.clusters import primary_and_secondary
from support.virtual.clusters.served import ServedCluster
from support.virtual.virtual_time import virtual

from holdfast.core.background.deferred_writes import DeferredWrites
from holdfast.engines.pki import PkiEngine
from holdfast.proto.errors import PermissionDenied, Unavailable


async def send_deferred(cluster: ServedCluster) -> None:
    await DeferredWrites(cluster.consensus, barrier=cluster.open_barrier, can_write=lambda: True).turn()


async def lose(primary: ServedCluster, secondary: ServedCluster) -> None:
    await secondary.catch_up(primary)
    secondary.disconnect(primary)
    await asyncio.sleep(2)


async def approle(cluster: ServedCluster, name: str, **role: Any) -> dict[str, Any]:
    await cluster.ask("update", f"auth/site/role/{name}", role)
    role_id = (await cluster.ask("read", f"auth/site/role/{name}/role-id"))["role_id"]
    secret_id = (await cluster.ask("update", f"auth/site/role/{name}/secret-id"))["secret_id"]
    return {"role_id": role_id, "secret_id": secret_id}


@pytest.mark.parametrize("alias_taken", [False, True])
@virtual
async def test_a_first_login_works_and_its_entity_can_be_disabled_later(alias_taken: bool) -> None:
    async with primary_and_secondary() as (primary, secondary):
        await secondary.ask(
            "update", "sys/auth/site", {"type": "approle", "local": True, "local_aliases": not alias_taken}
        )
        await lose(primary, secondary)
        login = await approle(secondary, "app")
        first = await secondary.auth("auth/site/login", login, token="")
        entity_id = first["entity_id"]
        assert (await secondary.auth("auth/site/login", login, token=""))["entity_id"] == entity_id
        if alias_taken:
            entity_id = (await primary.ask("update", "identity/entity", {"name": "app"}))["id"]
            accessor = (await primary.ask("read", "sys/auth"))["site/"]["accessor"]
            alias = {"name": login["role_id"], "mount_accessor": accessor, "canonical_id": entity_id}
            await primary.ask("update", "identity/entity-alias", alias)
        assert await secondary.ask("read", "auth/token/lookup-self", token=first["client_token"])
        secondary.reconnect(primary)
        await secondary.catch_up(primary)
        await send_deferred(secondary)
        assert await secondary.ask("read", "auth/token/lookup-self", token=first["client_token"])
        await primary.ask("update", f"identity/entity/id/{entity_id}", {"disabled": True})
        await lose(primary, secondary)
        with pytest.raises(PermissionDenied, match="disabled"):
            await secondary.ask("read", "auth/token/lookup-self", token=first["client_token"])
        with pytest.raises(PermissionDenied, match="disabled"):
            await secondary.auth("auth/site/login", login, token="")


@virtual
async def test_a_login_that_consumes_a_shared_use_count_needs_the_primary() -> None:
    async with primary_and_secondary() as (primary, secondary):
        await secondary.ask("update", "sys/auth/site", {"type": "approle"})
        login = await approle(secondary, "app", secret_id_num_uses=5)
        await lose(primary, secondary)
        with pytest.raises(Unavailable, match="without its primary"):
            await secondary.auth("auth/site/login", login, token="")


@pytest.mark.parametrize("leased", [False, True])
@virtual
async def test_a_certificate_issued_without_the_primary_can_be_revoked_later(leased: bool) -> None:
    engine = PkiEngine()
    async with primary_and_secondary(engine) as (primary, secondary):
        await primary.ask("update", "sys/mounts/pki", {"type": "pki"})
        await primary.ask("update", "pki/root/generate/internal", {"common_name": "ca", "key_type": "ec", "ttl": "9h"})
        role = {"allow_any_name": True, "key_type": "ec", "ttl": "1h", "generate_lease": leased}
        await primary.ask("update", "pki/roles/web", role)
        await lose(primary, secondary)
        issued = await secondary.core.handle(secondary.request("update", "pki/issue/web", {"common_name": "a.example"}))
        assert issued.data is not None
        serial = {"serial_number": issued.data["serial_number"]}
        secondary.reconnect(primary)
        await secondary.catch_up(primary)
        if leased:  # before the certificate has been sent
            await secondary.ask("update", "sys/leases/revoke", {"lease_id": issued.lease_id, "sync": True})
        else:
            await send_deferred(secondary)
            await primary.ask("update", "pki/revoke", serial)
        crl = (await primary.core.handle(primary.request("read", "pki/crl"))).raw
        assert crl is not None
        assert len(x509.load_der_x509_crl(crl.body)) == 1


@pytest.mark.parametrize(
    ("operation", "path", "data"),
    [
        ("read", "sys/internal/ui/mounts/secret/x", {}),
        ("read", "sys/internal/ui/resultant-acl", {}),
        ("update", "sys/capabilities-self", {"paths": ["secret/data/x"]}),
    ],
)
@virtual
async def test_token_of_a_first_login_can_inspect_its_access(operation: str, path: str, data: dict[str, Any]) -> None:
    async with primary_and_secondary() as (primary, secondary):
        await secondary.ask("update", "sys/auth/site", {"type": "approle"})
        await secondary.ask("update", "sys/policies/acl/app", {"policy": 'path "secret/*" { capabilities = ["read"] }'})
        login = await approle(secondary, "app", token_policies="app")
        await lose(primary, secondary)
        token = (await secondary.auth("auth/site/login", login, token=""))["client_token"]
        assert await secondary.ask(operation, path, data, token=token)
