"""Unknown parameters from Vault's clients are ignored with a warning."""

import pytest
from support.node.core_node import CoreNode

from holdfast.core.request import Response
from holdfast.proto.errors import InvalidArgument


async def vault_request(node: CoreNode, operation: str, path: str, data: dict[str, object] | None = None) -> Response:
    return await node.core.handle(node.request(operation, path, data, vault_api=True))


async def test_ignore_unknown_drops_parameters_with_warning() -> None:
    node = await CoreNode().bootstrap()
    mount = {"type": "kv", "colour": "red", "local": False, "config": {"size": 1, "max_lease_ttl": "1h"}}
    with pytest.raises(InvalidArgument):
        await node.ask("update", "sys/mounts/team", mount)
    warning = "Endpoint ignored these unrecognized parameters: [colour config.size]"
    assert (await vault_request(node, "update", "sys/mounts/team", mount)).warnings == (warning,)
    assert (await node.ask("read", "sys/mounts/team"))["config"]["max_lease_ttl"] == 3600
    for _ in range(3):  # the decision is cached, but the parameter warnings are not
        written = await vault_request(node, "update", "secret/data/a", {"data": {"b": 1}, "other": "x"})
        assert written.warnings == ("Endpoint ignored these unrecognized parameters: [other]",)
        assert not (await vault_request(node, "update", "secret/data/a", {"data": {"b": 1}})).warnings
    assert (await vault_request(node, "read", "secret/data/a", {"x": "y"})).warnings


async def test_unsupported_vault_parameter_is_rejected_not_ignored() -> None:
    node = await CoreNode().bootstrap()
    with pytest.raises(InvalidArgument, match="does not support"):
        await vault_request(node, "update", "sys/policies/acl/a", {"policy": "# empty", "ttl": "1h"})


async def test_free_form_fields_are_preserved() -> None:
    node = await CoreNode().bootstrap()
    assert (await vault_request(node, "update", "cubbyhole/a", {"any": "x"})).warnings == ()
    assert (await node.ask("read", "cubbyhole/a")) == {"any": "x"}


async def test_responses_include_mount_type() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "cubbyhole/a", {"any": "x"})
    types = {"sys/mounts": "system", "auth/token/lookup-self": "token", "cubbyhole/a": "cubbyhole"}
    for path, type_ in types.items():
        assert (await vault_request(node, "read", path)).mount_type == type_
    assert (await vault_request(node, "update", "secret/data/a", {"data": {}})).mount_type == "kv"
    assert not (await node.core.handle(node.request("read", "sys/mounts"))).mount_type


async def test_token_role_accepts_and_returns_deprecated_names() -> None:
    node = await CoreNode().bootstrap()
    await node.ask(
        "update", "auth/token/roles/r", {"period": "1h", "explicit_max_ttl": 60, "bound_cidrs": "10.0.0.0/8"}
    )
    role = await node.ask("read", "auth/token/roles/r")
    assert (role["token_period"], role["period"]) == (3600, 3600)
    assert (role["token_explicit_max_ttl"], role["bound_cidrs"]) == (60, ["10.0.0.0/8"])


async def test_empty_ttl_preserves_mount_tuning() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/mounts/secret/tune", {"default_lease_ttl": "1h"})
    await node.ask("update", "sys/mounts/secret/tune", {"default_lease_ttl": "", "description": "x"})
    assert (await node.ask("read", "sys/mounts/secret/tune"))["default_lease_ttl"] == 3600


async def test_kv_v1_secret_returns_refresh_interval() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/mounts/plain", {"type": "kv", "options": {"version": "1"}})
    for data, seconds in (({"ttl": "1h"}, 3600), ({"lease": 60}, 60), ({"ttl": "soon"}, 0), ({"a": 1}, 0)):
        await node.ask("update", "plain/a", data)
        assert (await node.core.handle(node.request("read", "plain/a"))).lease_duration_s == seconds


@pytest.mark.parametrize("value", [None, "", 0, False, [], {}, "false", "0", "0s", [""]])
async def test_unsupported_parameter_is_accepted_with_neutral_value(value: object) -> None:
    node = await CoreNode().bootstrap()
    assert not (await vault_request(node, "update", "auth/token/roles/r", {"token_strictly_bind_ip": value})).warnings


async def test_unsupported_parameter_is_rejected_in_namespace_and_with_cached_decision() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/namespaces/team")
    await node.ask("update", "team/sys/auth/people", {"type": "userpass"})
    for _ in range(3):
        await vault_request(node, "update", "team/auth/people/users/amy", {"password": "long-password"})
        with pytest.raises(InvalidArgument, match="does not support token_strictly_bind_ip") as caught:
            await vault_request(node, "update", "team/auth/people/users/amy", {"token_strictly_bind_ip": "amy"})
        assert "amy" not in str(caught.value)


async def test_lease_is_the_deprecated_name_of_a_tokens_ttl() -> None:
    node = await CoreNode().bootstrap()
    for data, ttl_s in (({"lease": "1h"}, 3600), ({"lease": "1h", "ttl": "1m"}, 60)):
        assert (await node.auth("auth/token/create", {"policies": "default", **data}))["lease_duration"] == ttl_s


async def test_ignoring_unknown_parameters_does_not_select_the_defaults_of_vault() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/mounts/strict", {"type": "kv"})
    request = node.request("update", "sys/mounts/tolerant", {"type": "kv", "colour": "red"}, ignore_unknown=True)
    assert (await node.core.handle(request)).warnings == ("Endpoint ignored these unrecognized parameters: [colour]",)
    strict, tolerant = [await node.ask("read", f"sys/mounts/{name}") for name in ("strict", "tolerant")]
    assert tolerant["options"] == strict["options"]


async def test_type_alias_and_seal_wrap_can_be_set_on_an_existing_mount() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/mounts/old", {"type": "kv", "options": {"version": "1"}})
    await node.ask("update", "old/db", {"password": "p"})
    await node.ask("update", "sys/mounts/old/tune", {"type": "generic", "seal_wrap": True})
    mount = (await vault_request(node, "read", "sys/mounts/old")).data
    assert (mount["type"], mount["seal_wrap"], mount["options"]) == ("generic", True, {})
    assert (await node.ask("read", "sys/mounts/old"))["type"] == "kv"
    assert await node.ask("read", "old/db") == {"password": "p"}
    with pytest.raises(InvalidArgument, match="cannot be changed"):
        await node.ask("update", "sys/mounts/old/tune", {"type": "openldap"})
