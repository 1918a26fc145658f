"""Token roles with entity aliases, names with slashes, and the responses of tokens and identity in both modes."""

import json
from contextlib import nullcontext
from typing import Any

import jwt
import pytest
from support.node.audit_search import rule
from support.node.core_node import CoreNode

from holdfast.core.request import Response
from holdfast.proto.errors import (
    AlreadyExists,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    Unauthenticated,
)


async def token_with(node: CoreNode, policy: str) -> str:
    await node.ask("update", "sys/policies/acl/app", {"policy": policy})
    return await node.token_by("auth/token/create", {"policies": "app"})


async def test_entity_alias_gives_a_token_the_policies_and_the_state_of_its_entity() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/namespaces/team")
    accessor = (await node.ask("read", "team/sys/auth/token"))["accessor"]
    policy = {"policy": rule(f"identity/group/name/{{{{identity.entity.aliases.{accessor}.name}}}}", "update")}
    assert not (await node.core.handle(node.request("update", "team/sys/policies/acl/own", policy))).warnings
    await node.ask("update", "team/auth/token/roles/jobs", {"allowed_entity_aliases": "job-*"})
    first = await node.auth("team/auth/token/create/jobs", {"entity_alias": "Job-1", "policies": "default"})
    entity = f"team/identity/entity/id/{first['entity_id']}"
    await node.ask("update", entity, {"policies": "own"})
    await node.ask("update", "team/identity/group/name/Job-1", token=first["client_token"])

    again = "team/auth/token/create/jobs", {"entity_alias": "JOB-1", "policies": "default", "type": "batch"}
    assert (await node.auth(*again))["identity_policies"] == ["own"]
    await node.ask("update", entity, {"disabled": True})
    with pytest.raises(PermissionDenied, match="disabled"):
        await node.auth(*again)


@pytest.mark.parametrize("kind", ["entity", "group"])
async def test_names_with_slashes_are_distinct_and_listed_in_pages(kind: str) -> None:
    node = await CoreNode().bootstrap()
    names = ["a", "a/b", "aAb", "/a/b", "a//b", "a/", "a/../b"]
    ids = [(await node.ask("update", f"identity/{kind}", {"name": name}))["id"] for name in names]
    assert [(await node.ask("update", f"identity/lookup/{kind}", {"name": name}))["id"] for name in names] == ids
    listed = [""]
    while keys := (await node.ask("list", f"identity/{kind}/name", {"after": listed[-1], "limit": 1}))["keys"]:
        listed += keys
        assert len(listed) <= len(names) + 1
    assert sorted(listed[1:]) == sorted(names)


@pytest.mark.parametrize(
    ("restriction", "operation", "path", "data"),
    [
        (rule("identity/group/name/a/*", "deny"), "update", "group", {"name": "a/b"}),
        (rule("identity/group/name/Admin", "deny"), "read", "group/name/admin", {}),
        (rule("identity/entity/name/ann", "deny"), "update", "persona", {"name": "ann"}),
        (rule("identity/entity-alias", "deny"), "update", "alias", {"name": "ann", "mount_accessor": "$mount"}),
        (rule("identity/entity-alias/*", "deny"), "update", "alias", {"id": "$alias", "name": "bob"}),
        *((rule("identity/entity-alias/*", "deny"), verb, "alias/id/$alias", {}) for verb in ("read", "update")),
        (rule("identity/entity-alias/*", "deny"), "delete", "persona/id/$alias", {}),
        (
            'path "identity/entity-alias" { capabilities = ["update"], denied_parameters = { canonical_id = [] } }',
            "update",
            "entity-alias",
            {"name": "ann", "mount_accessor": "$mount", "entity_id": "$entity"},
        ),
        (
            'path "identity/group" { capabilities = ["update"], denied_parameters = { policies = ["admin"] } }',
            "update",
            "group",
            {"policies": ["Admin"]},
        ),
    ],
)
async def test_another_spelling_cannot_pass_a_restriction(
    restriction: str, operation: str, path: str, data: dict[str, Any]
) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/config/vault-mode", {"enabled": True})
    await node.ask("update", "identity/group/name/Admin")
    mount = (await node.ask("read", "sys/auth/token"))["accessor"]
    alias = await node.ask("update", "identity/entity-alias", {"name": "ann", "mount_accessor": mount})
    values = {"$mount": mount, "$alias": alias["id"], "$entity": alias["canonical_id"]}
    data = {name: values.get(str(value), value) for name, value in data.items()}
    broad = rule("identity/*", "read", "update", "delete")
    token = await token_with(node, broad + restriction)
    request = node.request(
        operation, f"identity/{path.replace('$alias', alias['id'])}", data, token=token, vault_api=True
    )
    with pytest.raises(PermissionDenied):
        await node.core.handle(request)
    await node.ask("update", "sys/policies/acl/app", {"policy": broad})
    await node.core.handle(request)


async def test_a_write_by_name_cannot_address_another_entity_by_its_id() -> None:
    node = await CoreNode().bootstrap()
    admin = await node.ask("update", "identity/entity/name/admin")
    with pytest.raises(InvalidArgument, match="not the ID of the object with this name"):
        await node.ask("update", "identity/entity/name/mine", {"id": admin["id"]})
    await node.ask("update", "identity/entity/name/admin", {"id": admin["id"]})


@pytest.mark.parametrize(("offset", "active"), [("minus.1m", True), ("plus.1h", False)])
async def test_an_identity_token_is_active_from_its_nbf(offset: str, active: bool) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "identity/oidc/config", {"issuer": "https://id.example.test"})
    await node.ask("update", "identity/oidc/key/k", {"algorithm": "ES256", "allowed_client_ids": "*"})
    await node.ask("update", "identity/oidc/role/r", {"key": "k", "template": f'{{"nbf": {{{{time.now.{offset}}}}}}}'})
    await node.ask("update", "auth/token/roles/any", {"allowed_entity_aliases": "*"})
    caller = await node.token_by("auth/token/create/any", {"entity_alias": "job"})
    token = (await node.ask("read", "identity/oidc/token/r", token=caller))["token"]
    assert "nbf" in jwt.decode(token, options={"verify_signature": False})
    response = await node.core.handle(node.request("update", "identity/oidc/introspect", {"token": token}))
    assert response.raw is not None
    assert (b'"active":true' in response.raw.body) is active


@pytest.mark.mode_difference("OIDC providers")
async def test_a_provider_uses_the_configured_issuer_only_without_vault_mode(applies: bool) -> None:
    node = await CoreNode(api_url="https://node.example.test").bootstrap()
    await node.ask("update", "identity/oidc/config", {"issuer": "https://id.example.test"})
    issuer = (await node.ask("read", "identity/oidc/provider/default"))["issuer"]
    assert issuer == f"https://{'node' if applies else 'id'}.example.test/v1/identity/oidc/provider/default"


@pytest.mark.each_api
async def test_token_and_oidc_responses_depend_on_the_api(vault_api: bool) -> None:
    node = await CoreNode().bootstrap()

    async def send(path: str, operation: str = "update", /, **data: Any) -> Response:
        return await node.core.handle(node.request(operation, path, data))

    token = await node.token_by("auth/token/create", {"policies": "default", "ttl": "1h", "num_uses": 5})
    assert ("last_renewal_time" in (await send("auth/token/lookup", token=token)).data) is not vault_api
    await node.auth("auth/token/renew-self", {"increment": "3h"}, token=token)
    auth = (await send("auth/token/renew", token=token)).auth
    assert (round(auth["lease_duration"] / 3600), auth["num_uses"]) == ((3, 5) if vault_api else (1, 4))
    await send("auth/token/roles/r", allowed_policies="a", token_period=60, token_bound_cidrs="10.1.0.1/32")
    bound = await send("auth/token/lookup", token=(await send("auth/token/create/r")).auth["client_token"])
    assert bound.data["bound_cidrs"] == ["10.1.0.1" if vault_api else "10.1.0.1/32"]
    assert (await send("auth/token/roles/r", "read")).data["period"] == (0 if vault_api else 60)
    with pytest.raises(InvalidArgument if vault_api else PermissionDenied):
        await send("auth/token/create/r", policies="b")
    assert ((await send("auth/token/tidy")).status == 202) is vault_api
    assert bool((await send("identity/oidc/config", issuer="https://id.example.test")).warnings) is vault_api
    with nullcontext() if vault_api else pytest.raises(InvalidArgument, match="token is missing"):
        await send("identity/oidc/introspect")
    for data in ({}, {"token": ""}):  # a service that validates its callers' tokens must not get its own
        with pytest.raises(InvalidArgument, match="token is missing"):
            await send("auth/token/lookup", **data)


@pytest.mark.mode_difference("entities, groups and aliases")
async def test_identity_responses_change_only_on_vaults_api_in_vault_mode(applies: bool) -> None:
    node = await CoreNode().bootstrap()

    async def send(path: str, operation: str = "update", /, **data: Any) -> Response:
        return await node.core.handle(node.request(operation, path, data))

    alias = {"name": "ops", "mount_accessor": (await node.ask("read", "sys/auth/token"))["accessor"]}
    for kind in ("entity/name/Ann", "group/name/Ops", "entity-alias"):
        written = [await send(f"identity/{kind}", **(alias if "alias" in kind else {})) for _ in range(2)]
        assert [one.data is None for one in written] == [False, applies]
    await send("identity/group-alias", **alias)
    with nullcontext() if applies else pytest.raises(NotFound):
        await send("identity/entity/name/ann", "read")
    with pytest.raises(AlreadyExists) if applies else nullcontext():
        await send("identity/group-alias", **alias)


async def test_cubbyhole_response_is_private_and_unwraps_once() -> None:
    node = await CoreNode().bootstrap()
    one, other = [await node.token_by("auth/token/create", {"policies": "default"}) for _ in range(2)]
    await node.ask("update", "cubbyhole/response", {"a": "b"}, token=one)
    assert await node.ask("read", "cubbyhole/response", token=one) == {"a": "b"}
    with pytest.raises(NotFound):
        await node.ask("read", "cubbyhole/response", token=other)
    wrapped = await node.core.handle(node.request("read", "cubbyhole/response", token=one, wrap_ttl_s=60))
    token = wrapped.wrap_info["token"]
    assert json.loads((await node.ask("read", "cubbyhole/response", token=token))["response"])["data"] == {"a": "b"}
    with pytest.raises(Unauthenticated):
        await node.ask("read", "cubbyhole/response", token=token)
    with pytest.raises(InvalidArgument, match="not valid"):
        await node.ask("update", "sys/wrapping/unwrap", {"token": token})
