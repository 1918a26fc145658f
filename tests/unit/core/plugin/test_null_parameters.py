"""null in a write never stands for a stored restriction. Vault's API clears what restricts nothing."""

from contextlib import nullcontext
from typing import Any

import pytest
from support.node.core_node import CoreNode

from holdfast.auth.approle import ApproleMethod
from holdfast.common.json_codec import parse_object
from holdfast.core.plugin import Engine
from holdfast.engines.aws import AwsEngine
from holdfast.engines.database import DatabaseEngine
from holdfast.engines.pki import PkiEngine
from holdfast.proto.errors import InvalidArgument


async def write(node: CoreNode, path: str, data: dict[str, Any]) -> None:
    await node.core.handle(node.request("update", path, data, vault_api=True))


async def read_after_null(path: str, name: str, value: Any) -> Any:
    node = await CoreNode(methods=[ApproleMethod()]).bootstrap()
    await node.ask("update", "sys/auth/approle", {"type": "approle"})
    await write(node, path, {name: value})
    await write(node, path, {name: None})
    return (await node.ask("read", path))[name]


@pytest.mark.each_api
@pytest.mark.parametrize(
    ("path", "name", "value"),
    [
        ("auth/token/roles/app", "orphan", True),
        ("identity/entity/name/ada", "metadata", {"team": "web"}),
        ("sys/mounts/secret/tune", "description", "Secrets of applications"),
    ],
)
async def test_null_clears_a_grant_or_a_description_on_vaults_api(
    path: str, name: str, value: Any, vault_api: bool
) -> None:
    stored = await read_after_null(path, name, value)
    assert not stored if vault_api else stored == value


@pytest.mark.both_modes
@pytest.mark.usefixtures("vault_mode")
@pytest.mark.parametrize(
    ("path", "name", "value"),
    [
        ("auth/approle/role/app", "secret_id_bound_cidrs", ["10.0.0.0/8"]),
        ("auth/approle/role/app", "token_bound_cidrs", ["10.0.0.0/8"]),
        ("auth/approle/role/app", "secret_id_num_uses", 3),
        ("auth/token/roles/app", "disallowed_policies", ["admin"]),
        ("identity/entity/name/ada", "disabled", True),
    ],
)
async def test_null_is_rejected_for_a_restriction(path: str, name: str, value: Any) -> None:
    with pytest.raises(InvalidArgument, match=f"{name} must not be null"):
        await read_after_null(path, name, value)


async def node_with(engine: Engine) -> CoreNode:
    node = await CoreNode(engines=[engine]).bootstrap()
    await node.ask("update", f"sys/mounts/{engine.type}", {"type": engine.type})
    return node


@pytest.mark.parametrize(
    ("path", "base", "name", "value"),
    [
        ("auth/token/roles/app", {}, "allowed_policies", ["admin"]),
        ("auth/token/roles/app", {}, "allowed_policies_glob", ["admin-*"]),
        ("aws/roles/app", {"credential_type": "iam_user"}, "policy_arns", ["arn:aws:iam::aws:policy/Admin"]),
        ("aws/roles/app", {"credential_type": "iam_user"}, "iam_groups", ["admins"]),
        ("aws/roles/app", {"credential_type": "iam_user"}, "policy_document", '{"Statement":[]}'),
    ],
)
async def test_null_is_rejected_for_stored_policies_that_both_grant_and_limit(
    path: str, base: dict[str, Any], name: str, value: Any
) -> None:
    node = await node_with(AwsEngine())
    await write(node, path, {**base, name: None})
    assert not (await node.ask("read", path))[name]
    await write(node, path, {name: value})
    with pytest.raises(InvalidArgument, match=f"{name} must not be null"):
        await write(node, path, {name: None})
    assert (await node.ask("read", path))[name] == value


async def test_null_gives_a_pki_role_the_default_key_usages() -> None:
    node = await node_with(PkiEngine())
    await write(node, "pki/roles/web", {"key_usage": None})
    assert "DigitalSignature" in (await node.ask("read", "pki/roles/web"))["key_usage"]


async def test_null_keeps_the_statements_that_revoke_a_database_user() -> None:
    node, statements = await node_with(DatabaseEngine()), ["DROP USER '{{name}}'@'app'"]
    await write(node, "database/roles/app", {"db_name": "shop", "revocation_statements": statements})
    with pytest.raises(InvalidArgument, match="revocation_statements must not be null"):
        await write(node, "database/roles/app", {"revocation_statements": None})
    assert (await node.ask("read", "database/roles/app"))["revocation_statements"] == statements


async def test_null_is_rejected_for_a_switch_that_is_on_by_default() -> None:
    with pytest.raises(InvalidArgument, match="bind_secret_id must not be null"):
        await read_after_null("auth/approle/role/app", "bind_secret_id", value=True)


@pytest.mark.each_api
async def test_null_in_an_action_counts_as_omitted_except_on_vaults_api(vault_api: bool) -> None:
    node = await CoreNode().bootstrap()
    auth = await node.auth("auth/token/create", {"policies": ["app"], "renewable": None})
    assert auth["renewable"] is not vault_api
    with pytest.raises(InvalidArgument, match="bytes must not be null") if vault_api else nullcontext():
        await write(node, "sys/tools/random", {"bytes": None})
    await write(node, "sys/tools/random/8", {"bytes": None, "source": None})


async def test_a_fraction_becomes_a_string_with_its_spelling() -> None:
    node = await CoreNode().bootstrap()
    await write(node, "sys/mounts/secret/tune", parse_object(b'{"description": 1.10}', field="data"))
    assert (await node.ask("read", "sys/mounts/secret/tune"))["description"] == "1.10"
