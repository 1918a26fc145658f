"""A created token has no more access than its creator, and its templates use the metadata of its own login."""

import json
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.feature_levels import set_level

from holdfast.proto.errors import FailedPrecondition, InvalidArgument, PermissionDenied, Unauthenticated
from holdfast.storage.feature_level import FeatureLevel

OFFICE = "10.0.0.1:4000"
ELSEWHERE = "10.9.0.1:4000"
SECRETS = ("dev/db", "prod/db", "prod/status")
WIDE = {"policies": ["wide"]}

POLICIES = {
    "wide": """
        path "secret/data/*" { capabilities = ["read"] }
        path "auth/token/create*" { capabilities = ["update"] }
    """,
    "sudo": 'path "auth/token/create*" { capabilities = ["update", "sudo"] }',
    "denial": 'path "secret/data/prod/*" { capabilities = ["deny"] }',
    "narrower": 'path "secret/data/prod/*" { capabilities = ["list"] }',
    "condition": 'path "secret/data/prod/*" {\n capabilities = ["read"]\n bound_cidrs = ["192.0.2.0/24"]\n}',
    "exception": 'path "secret/data/prod/status" { capabilities = ["read"] }',
    "harmless": 'path "other/*" { capabilities = ["read"] }',
}


async def start_node() -> CoreNode:
    node = await CoreNode().bootstrap()
    for name in SECRETS:
        await node.ask("update", f"secret/data/{name}", {"data": {"key": "value"}})
    for name, text in POLICIES.items():
        await node.ask("update", f"sys/policies/acl/{name}", {"policy": text})
    return node


async def create(node: CoreNode, creator: str, route: str = "create", **data: Any) -> str:
    return await node.token_by(f"auth/token/{route}", data, token=creator, remote_address=OFFICE)


async def readable(node: CoreNode, token: str, address: str = OFFICE) -> list[str]:
    names = []
    for name in SECRETS:
        try:
            await node.ask("read", f"secret/data/{name}", token=token, remote_address=address)
        except PermissionDenied, Unauthenticated:
            continue
        names.append(name)
    return names


async def log_in(node: CoreNode, **parameters: Any) -> dict[str, Any]:
    await node.ask("update", "sys/auth/userpass", {"type": "userpass"})
    await node.ask("update", "auth/userpass/users/prod", {"password": "correct-horse", **parameters})
    return await node.auth("auth/userpass/login/prod", {"password": "correct-horse"}, token="", remote_address=OFFICE)


@pytest.mark.both_modes
@pytest.mark.usefixtures("vault_mode")
async def test_descendants_keep_the_restrictions_of_an_omitted_policy() -> None:
    node = await start_node()
    for restriction in ("denial", "narrower", "condition"):
        creator = await create(node, node.token, policies=["wide", restriction])
        child = await create(node, creator, **WIDE)
        for token in (child, await create(node, child), await create(node, creator, type="batch", **WIDE)):
            assert await readable(node, token) == ["dev/db"], restriction


async def test_each_creator_binds_and_its_policies_apply_as_they_are_today() -> None:
    node = await start_node()
    first = await create(node, node.token, policies=["wide", "denial", "exception"])
    second = await create(node, first, policies=["wide", "denial"])
    third = await create(node, second, **WIDE)
    assert await readable(node, await create(node, first, **WIDE)) == ["dev/db", "prod/status"]
    assert await readable(node, third) == ["dev/db"]
    await node.ask("delete", "sys/policies/acl/denial")
    assert await readable(node, third) == list(SECRETS)


async def test_only_sudo_and_a_role_with_policy_lists_free_a_token() -> None:
    node = await start_node()
    await node.ask("update", "auth/token/roles/lists", {"allowed_policies": "wide"})
    await node.ask("update", "auth/token/roles/plain", {"orphan": True})
    creator = await create(node, node.token, policies=["wide", "denial"])
    administrator = await create(node, node.token, policies=["wide", "denial", "sudo"])
    assert await readable(node, await create(node, administrator, **WIDE)) == list(SECRETS)
    assert await readable(node, await create(node, creator, "create/lists")) == list(SECRETS)
    assert await readable(node, await create(node, creator, "create/plain", **WIDE)) == ["dev/db"]


@pytest.mark.vault_mode(True)
async def test_orphan_keeps_the_networks_and_the_entitys_denials_and_outlives_the_entity() -> None:
    node = await start_node()
    login = await log_in(node, token_policies="wide", token_bound_cidrs="10.0.0.0/24")
    own = 'path "secret/data/{{identity.entity.name}}/*" { capabilities = ["list"] }'
    await node.ask("update", "sys/policies/acl/own", {"policy": own})
    entity = f"identity/entity/id/{login['entity_id']}"
    await node.ask("update", entity, {"policies": ["own"], "name": "prod"})
    orphan = await create(node, login["client_token"], "create-orphan")
    assert await readable(node, orphan) == ["dev/db"]
    assert await readable(node, orphan, ELSEWHERE) == []
    await node.ask("update", entity, {"policies": ["denial"]})
    orphan = await create(node, login["client_token"], "create-orphan")
    await node.ask("update", entity, {"disabled": True})
    assert await readable(node, orphan) == ["dev/db"]


async def test_child_stays_denied_by_a_resource_policy_that_names_an_omitted_policy() -> None:
    node = await start_node()
    statement = {"Effect": "Deny", "Principal": {"AWS": "arn:aws:iam::1:role/harmless"}, "Action": "*", "Resource": "*"}
    document = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    await node.ask("update", "secret/resource-policy/dev/db", {"policy": document})
    child = await create(node, await create(node, node.token, policies=["wide", "harmless"]), **WIDE)
    assert await readable(node, child) == ["prod/db", "prod/status"]


async def test_restricting_policy_cannot_be_omitted_below_level_9() -> None:
    node = await start_node()
    await set_level(node, FeatureLevel.V0_9)
    harmless = await create(node, node.token, policies=["wide", "harmless"])
    assert await readable(node, await create(node, harmless, no_default_policy=True, **WIDE)) == list(SECRETS)
    for restriction in ("denial", "narrower", "condition"):
        creator = await create(node, node.token, policies=["wide", restriction])
        assert await readable(node, await create(node, creator)) == ["dev/db"]
        with pytest.raises(FailedPrecondition, match=f"{restriction}.*feature level 9"):
            await create(node, creator, **WIDE)


@pytest.mark.vault_mode(True)
async def test_batch_token_obeys_its_roles_limits() -> None:
    node = await CoreNode().bootstrap()
    request = {"type": "batch", "ttl": "500h", "policies": ["app"]}
    for limit in ("token_explicit_max_ttl", "token_period"):
        await node.ask("update", f"auth/token/roles/{limit}", {limit: "10m"})
        assert (await node.auth(f"auth/token/create/{limit}", request))["lease_duration"] == 600
    await node.ask("update", "auth/token/roles/once", {"token_num_uses": 1})
    with pytest.raises(InvalidArgument, match="num_uses"):
        await node.auth("auth/token/create/once", request)


@pytest.mark.vault_mode(True)
@pytest.mark.parametrize("level", [FeatureLevel.V0_9, FeatureLevel.V0_10])
async def test_template_uses_the_metadata_of_the_tokens_own_login(level: FeatureLevel) -> None:
    node = await start_node()
    await set_level(node, level)
    await node.ask("update", "sys/auth/approle", {"type": "approle"})
    accessor = (await node.ask("read", "sys/auth"))["approle/"]["accessor"]
    tenant = f"""
        path "secret/data/{{{{identity.entity.aliases.{accessor}.metadata.tenant}}}}/db" {{ capabilities = ["read"] }}
        path "auth/token/create" {{ capabilities = ["update"] }}
    """
    await node.ask("update", "sys/policies/acl/tenant", {"policy": tenant})
    await node.ask("update", "auth/approle/role/host", {"token_policies": "tenant"})
    role_id = (await node.ask("read", "auth/approle/role/host/role-id"))["role_id"]

    async def log_in_as(**metadata: str) -> str:
        secret = await node.ask("update", "auth/approle/role/host/secret-id", {"metadata": json.dumps(metadata)})
        return await node.token_by(
            "auth/approle/login", {"role_id": role_id, "secret_id": secret["secret_id"]}, token=""
        )

    nobody = await log_in_as()
    dev = await log_in_as(tenant="dev")
    children = [await create(node, dev, type=kind, meta={"tenant": "prod"}) for kind in ("service", "batch")]
    prod = await log_in_as(tenant="prod")
    assert await readable(node, nobody) == []
    assert await readable(node, prod) == ["prod/db"]
    for token in (dev, *children):
        assert await readable(node, token) == ["dev/db"]
