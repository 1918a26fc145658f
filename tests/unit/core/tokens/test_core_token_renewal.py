"""A renewal applies the present restrictions of the token's auth method, token role or parent."""

from typing import Any

import pytest
from support.node.core_node import CoreNode

from holdfast.proto.errors import FailedPrecondition

NETWORK = ["10.0.0.0/24"]
ADDRESS = "10.0.0.1:4000"
ROLE = "auth/approle/role/app"
TOKEN_ROLE = "auth/token/roles/job"
LIMITS = {"token_bound_cidrs": NETWORK, "token_explicit_max_ttl": "2h", "token_num_uses": 5}

POLICIES = {
    "app": """
        path "secret/*" { capabilities = ["read", "update"] }
        path "auth/token/create" { capabilities = ["update"] }
    """,
    "more": 'path "other/*" { capabilities = ["read"] }',
    "denial": 'path "secret/data/prod/*" { capabilities = ["deny"] }',
    "read-only": 'path "secret/data/prod/*" { capabilities = ["read"] }',
}


async def start_node() -> CoreNode:
    node = await CoreNode().bootstrap()
    for name, text in POLICIES.items():
        await node.ask("update", f"sys/policies/acl/{name}", {"policy": text})
    await node.ask("update", "sys/auth/approle", {"type": "approle"})
    await node.ask("update", ROLE, {"token_policies": "app", "token_ttl": "9h"})
    return node


async def log_in(node: CoreNode) -> str:
    role_id = (await node.ask("read", f"{ROLE}/role-id"))["role_id"]
    secret_id = (await node.ask("update", f"{ROLE}/secret-id"))["secret_id"]
    return await node.token_by("auth/approle/login", {"role_id": role_id, "secret_id": secret_id}, token="")


async def renew(node: CoreNode, token: str) -> dict[str, Any]:
    """Renew a token, and return its properties."""
    await node.auth("auth/token/renew", {"token": token})
    return dict(await node.ask("update", "auth/token/lookup", {"token": token}))


async def renews(node: CoreNode, token: str) -> bool:
    try:
        await renew(node, token)
    except FailedPrecondition:
        return False
    return True


@pytest.mark.vault_mode(True)
async def test_login_renews_in_vault_mode_only_if_its_role_gained_nothing_but_access() -> None:
    node = await start_node()
    token = await log_in(node)
    expected = {"app,more": True, "more": False, "app,denial": False, "app,read-only": False, "app": True}
    for policies, is_renewed in expected.items():
        await node.ask("update", ROLE, {"token_policies": policies})
        assert await renews(node, token) is is_renewed, policies
    await node.ask("update", ROLE, {"token_no_default_policy": True})
    assert not await renews(node, token)


@pytest.mark.both_modes
@pytest.mark.usefixtures("vault_mode")
async def test_renewal_applies_the_roles_new_limits() -> None:
    node = await start_node()
    await node.ask("update", TOKEN_ROLE, {"allowed_policies": "app"})
    tokens = {ROLE: await log_in(node), TOKEN_ROLE: await node.token_by("auth/token/create/job", {"ttl": "9h"})}
    for role, token in tokens.items():
        await node.ask("update", role, LIMITS)
        renewed = await renew(node, token)
        assert (renewed["bound_cidrs"], renewed["ttl"], renewed["num_uses"]) == (NETWORK, 7200, 5), role
        await node.ask("update", role, {"token_bound_cidrs": "10.1.0.0/24"})
        assert not await renews(node, token), role


async def test_child_gains_its_parents_networks_at_its_renewal() -> None:
    node = await start_node()
    parent = await log_in(node)
    child = await node.token_by("auth/token/create", token=parent)
    await node.ask("update", ROLE, {"token_bound_cidrs": NETWORK})
    await renew(node, parent)
    assert (await renew(node, child))["bound_cidrs"] == NETWORK


@pytest.mark.both_modes
@pytest.mark.usefixtures("vault_mode")
async def test_token_does_not_renew_once_its_role_would_not_create_it() -> None:
    node = await CoreNode().bootstrap()
    original = {"allowed_policies": "app", "disallowed_policies": "other", "allowed_entity_aliases": "ci-*"}
    changes = [
        ({"allowed_policies": "app,more"}, True),
        ({"allowed_policies": "more"}, False),
        ({"disallowed_policies": "default"}, False),
        ({"allowed_entity_aliases": "web-*"}, False),
        ({"renewable": False}, False),
    ]
    await node.ask("update", TOKEN_ROLE, original)
    token = await node.token_by("auth/token/create/job", {"entity_alias": "CI-1"})
    for change, is_renewed in changes:
        await node.ask("update", TOKEN_ROLE, original | change)
        assert await renews(node, token) is is_renewed, change
