"""A list that was built from empty variables gives no token more policies, and lifts no restriction of a login."""

from typing import Any

import pytest
from support.fakes.issuer import Issuer
from support.node.core_node import CoreNode

from holdfast.auth.jwt import JwtMethod
from holdfast.proto.errors import HoldfastError, InvalidArgument

pytestmark = [pytest.mark.both_modes, pytest.mark.usefixtures("vault_mode")]

each_blank_list = pytest.mark.parametrize("blank", [[""], [None], ",", " "], ids=repr)

CREATOR = """
path "auth/token/create*" { capabilities = ["update"] }
path "auth/token/create-orphan" { capabilities = ["update", "sudo"] }
"""
ROLE = "auth/approle/role/web"
OUTSIDE = "192.0.2.1:1000"


@each_blank_list
@pytest.mark.parametrize("route", ["create", "create-orphan", "create/listing", "create/excluding", "create/plain"])
async def test_blank_policies_inherit_nothing(route: str, blank: Any) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/policies/acl/creator", {"policy": CREATOR})
    for name, role in {"listing": "allowed_policies", "excluding": "disallowed_policies"}.items():
        await node.ask("update", f"auth/token/roles/{name}", {role: ["admin"]})
    await node.ask("update", "auth/token/roles/plain")
    member = await node.token_by("auth/token/create", {"policies": ["creator"]})
    for token in (node.token, member):
        response = await node.respond("update", f"auth/token/{route}", {"policies": blank}, token=token)
        assert response.auth["policies"] == ["default"]
        assert response.auth["lease_duration"] > 0
        assert "only blank entries" in response.warnings[0]
        bare = await node.auth(f"auth/token/{route}", {"policies": blank, "no_default_policy": True}, token=token)
        assert bare["policies"] == []


async def test_empty_list_of_policies_inherits_and_an_empty_string_is_rejected() -> None:
    node = await CoreNode().bootstrap()
    assert (await node.auth("auth/token/create", {"policies": []}))["policies"] == ["root"]
    with pytest.raises(InvalidArgument, match="policies is an empty string"):
        await node.auth("auth/token/create", {"policies": ""})


@pytest.mark.parametrize("parameter", ["allowed_policies", "allowed_policies_glob", "disallowed_policies"])
async def test_blank_policies_keep_the_limits_of_a_token_role(parameter: str) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "auth/token/roles/ci", {parameter: ["ci"]})
    with pytest.raises(InvalidArgument, match=f"{parameter} has only blank entries"):
        await node.ask("update", "auth/token/roles/ci", {parameter: [""]})
    assert (await node.ask("read", "auth/token/roles/ci"))[parameter] == ["ci"]


async def restricted_role(parameter: str) -> tuple[CoreNode, dict[str, str]]:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/auth/approle", {"type": "approle"})
    await node.ask("update", ROLE, {parameter: ["10.0.0.0/8"]})
    login = await node.ask("read", f"{ROLE}/role-id")
    return node, login | {"secret_id": (await node.ask("update", f"{ROLE}/secret-id"))["secret_id"]}


async def works_from_outside(node: CoreNode, login: dict[str, str]) -> bool:
    try:
        token = await node.token_by("auth/approle/login", login, token="", remote_address=OUTSIDE)
        await node.ask("read", "auth/token/lookup-self", token=token, remote_address=OUTSIDE)
    except HoldfastError:
        return False
    return True


@each_blank_list
@pytest.mark.parametrize("parameter", ["secret_id_bound_cidrs", "token_bound_cidrs"])
async def test_blank_networks_keep_the_restriction(parameter: str, blank: Any) -> None:
    node, login = await restricted_role(parameter)
    with pytest.raises(InvalidArgument, match=f"{parameter} has only blank entries"):
        await node.ask("update", ROLE, {parameter: blank})
    assert not await works_from_outside(node, login)
    await node.ask("update", ROLE, {parameter: []})
    assert await works_from_outside(node, login)


@pytest.mark.parametrize("empty", ["", []], ids=repr)
@pytest.mark.parametrize("route", ["secret-id-bound-cidrs", "bound-cidr-list"])
async def test_only_a_deletion_removes_the_networks_at_their_own_route(route: str, empty: Any) -> None:
    node, login = await restricted_role("secret_id_bound_cidrs")
    with pytest.raises(InvalidArgument, match="delete this path"):
        await node.ask("update", f"{ROLE}/{route}", {route.replace("-", "_"): empty})
    assert not await works_from_outside(node, login)
    await node.ask("delete", f"{ROLE}/{route}")
    assert await works_from_outside(node, login)


@each_blank_list
async def test_blank_accessors_keep_the_mfa_of_an_auth_method(blank: Any) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/auth/userpass", {"type": "userpass"})
    await node.ask("update", "auth/userpass/users/amy", {"password": "correct horse"})
    enforcement = {
        "mfa_method_ids": [(await node.ask("update", "identity/mfa/method/totp", {"issuer": "x"}))["method_id"]],
        "identity_group_ids": [(await node.ask("update", "identity/group", {"name": "admins"}))["id"]],
        "auth_method_accessors": [(await node.ask("read", "sys/auth/userpass"))["accessor"]],
    }
    await node.ask("update", "identity/mfa/login-enforcement/all", enforcement)
    with pytest.raises(InvalidArgument, match="auth_method_accessors has only blank entries"):
        await node.ask("update", "identity/mfa/login-enforcement/all", enforcement | {"auth_method_accessors": blank})
    assert not await node.token_by("auth/userpass/login/amy", {"password": "correct horse"}, token="")


@each_blank_list
async def test_blank_audiences_do_not_match_a_blank_audience(blank: Any) -> None:
    issuer = Issuer()
    node = await CoreNode(methods=[JwtMethod()]).bootstrap()
    await node.ask("update", "sys/auth/jwt", {"type": "jwt"})
    await node.ask("update", "auth/jwt/config", {"jwt_validation_pubkeys": [issuer.pem()]})
    role = {"role_type": "jwt", "user_claim": "sub", "bound_subject": "ci"}
    for name, audiences in (("named", "holdfast"), ("blank", blank)):
        await node.ask("update", f"auth/jwt/role/{name}", role | {"bound_audiences": audiences})
    token = issuer.token(sub="ci", aud=["", "holdfast"], exp=int(node.time) + 60)
    assert await node.token_by("auth/jwt/login", {"role": "named", "jwt": token}, token="")
    with pytest.raises(HoldfastError):
        await node.token_by("auth/jwt/login", {"role": "blank", "jwt": token}, token="")
