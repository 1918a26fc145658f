"""The rules of token creation that depend on Vault mode. `make compare-histories` checks them against Vault."""

import asyncio
from typing import Any, NamedTuple

import pytest
from support.node.core_node import CoreNode

from holdfast.proto.errors import InvalidArgument, PermissionDenied

HOUR = 3600
ADDRESS = "10.0.0.1:4000"
NETWORK = ["10.0.0.0/24"]
REJECTED = "rejected"
APP = {"policies": ["app"]}
BOTH = ["app", "default"]


class Case(NamedTuple):
    """A request, and a field of the new token in each mode."""

    route: str
    role: dict[str, Any]
    request: dict[str, Any]
    field: str
    off: Any
    on: Any


CASES = {
    "child": Case("create", {}, {}, "bound_cidrs", NETWORK, NETWORK),
    "role": Case("create/job", {}, {}, "bound_cidrs", NETWORK, None),
    "bound role": Case(
        "create/job", {"bound_cidrs": "10.1.0.0/24"}, {}, "bound_cidrs", ["10.1.0.0/24"], ["10.1.0.0/24"]
    ),
    "orphan": Case("create-orphan", {}, {}, "bound_cidrs", NETWORK, None),
    "no_parent": Case("create", {}, {"no_parent": True}, "bound_cidrs", NETWORK, None),
    "no_parent with a role": Case("create/job", {}, {"no_parent": True}, "orphan", off=True, on=False),
    "two periods": Case("create/job", {"token_period": "2h"}, {"period": "1h"}, "ttl", 2 * HOUR, HOUR),
    "forced type": Case("create/job", {"token_type": "service"}, {"type": "batch"}, "type", REJECTED, "service"),
    "role's limit": Case("create/job", {"token_period": "1h"}, {"type": "batch"}, "type", REJECTED, "batch"),
    "request's limit": Case("create/job", {}, {"type": "batch", "num_uses": 1}, "type", REJECTED, REJECTED),
    "named default": Case("create", {}, {"policies": BOTH, "no_default_policy": True}, "policies", BOTH, ["app"]),
    "role without lists": Case("create/job", {"token_no_default_policy": True}, APP, "policies", ["app"], BOTH),
    "disallowed default": Case("create/job", {"disallowed_policies": "default"}, {}, "policies", ["app"], REJECTED),
    "display name": Case("create", {}, {"display_name": "a_b.c!"}, "display_name", "token-a_b.c-", "token-a-b-c"),
}


async def node_with_creator(role: dict[str, Any]) -> tuple[CoreNode, dict[str, Any]]:
    """Return a node with the token role "job", and the request options of a creator that is bound to NETWORK."""
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/policies/acl/app", {"policy": 'path "*" { capabilities = ["update", "sudo"] }'})
    await node.ask("update", "auth/token/roles/creator", {"token_bound_cidrs": NETWORK})
    await node.ask("update", "auth/token/roles/job", role)
    return node, {"token": await node.token_by("auth/token/create/creator", APP), "remote_address": ADDRESS}


@pytest.mark.mode_difference(
    "CIDRs of created tokens", "token roles", "default policy of created tokens", "created tokens"
)
@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_created_token_follows_the_mode(case: Case, applies: bool) -> None:
    async def create() -> Any:
        node, creator = await node_with_creator(case.role)
        try:
            token = await node.token_by(f"auth/token/{case.route}", case.request, **creator)
        except InvalidArgument, PermissionDenied:
            return REJECTED
        return (await node.ask("update", "auth/token/lookup", {"token": token})).get(case.field)

    assert asyncio.run(create()) == (case.on if applies else case.off)


@pytest.mark.vault_mode(True)
@pytest.mark.parametrize(("name", "remedy"), [("no_parent with a role", "orphan=true"), ("role's limit", "capped")])
def test_ignored_setting_causes_a_warning(name: str, remedy: str) -> None:
    async def main() -> None:
        node, creator = await node_with_creator(CASES[name].role)
        (warning,) = (await node.respond("update", "auth/token/create/job", CASES[name].request, **creator)).warnings
        assert remedy in warning

    asyncio.run(main())


@pytest.mark.each_api
def test_period_above_the_maximum(vault_api: bool) -> None:
    async def main() -> None:
        node = await CoreNode().bootstrap()
        created = await node.auth("auth/token/create", {"period": "800h"})
        renewed = await node.auth("auth/token/renew", {"token": created["client_token"]})
        assert created["lease_duration"] == renewed["lease_duration"] == (768 if vault_api else 800) * HOUR

    asyncio.run(main())


@pytest.mark.both_modes
@pytest.mark.usefixtures("vault_mode")
@pytest.mark.parametrize(("system_h", "expected_h"), [(24, 24), (8760, 768)])
async def test_higher_maximum_does_not_raise_the_default_ttl(system_h: int, expected_h: int) -> None:
    node = await CoreNode(longest_ttl_s=system_h * HOUR).bootstrap()
    await node.ask("update", "sys/auth/token/tune", {"max_lease_ttl": "8760h"})
    assert (await node.auth("auth/token/create", APP))["lease_duration"] == expected_h * HOUR


@pytest.mark.vault_mode(True)
def test_access_key_inherits_cidrs_in_vault_mode() -> None:
    async def main() -> None:
        node, creator = await node_with_creator({})
        key = await node.ask("update", "auth/token/access-key/job", **creator)
        token = await node.ask("update", "auth/token/lookup-accessor", {"accessor": key["accessor"]})
        assert token["bound_cidrs"] == NETWORK

    asyncio.run(main())


@pytest.mark.vault_mode(True)
def test_token_for_another_namespace_inherits_cidrs_in_vault_mode() -> None:
    async def main() -> None:
        node, creator = await node_with_creator({})
        await node.ask("update", "sys/namespaces/team")
        token = await node.token_by("team/auth/token/create", APP, **creator)
        entry = await node.ask("update", "team/auth/token/lookup", {"token": token})
        assert entry["orphan"]
        assert entry["bound_cidrs"] == NETWORK

    asyncio.run(main())
