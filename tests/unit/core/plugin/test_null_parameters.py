"""null in a write: omitted as in 0.3.0, unless Vault mode and the path's declaration make it clear a parameter."""

from contextlib import nullcontext
from typing import Any

import pytest
from support.node.core_node import CoreNode

from holdfast.common.json_codec import parse_object
from holdfast.proto.errors import InvalidArgument


async def write(node: CoreNode, path: str, data: dict[str, Any], *, vault_api: bool = True) -> None:
    await node.core.handle(node.request("update", path, data, vault_api=vault_api))


@pytest.mark.parametrize(("vault_mode", "vault_api"), [(False, False), (False, True), (True, False), (True, True)])
@pytest.mark.parametrize(
    ("path", "name", "value"),
    [
        ("auth/token/roles/app", "allowed_policies", ["app"]),
        ("auth/token/roles/app", "orphan", True),
        ("identity/entity/name/ada", "metadata", {"team": "web"}),
        ("sys/mounts/secret/tune", "description", "Secrets of applications"),
    ],
)
async def test_null_clears_only_on_vaults_api_in_vault_mode(
    path: str, name: str, value: Any, vault_mode: bool, vault_api: bool
) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/config/vault-mode", {"enabled": vault_mode})
    await write(node, path, {name: value})
    await write(node, path, {name: None}, vault_api=vault_api)
    stored = (await node.ask("read", path))[name]
    assert not stored if vault_mode and vault_api else stored == value


@pytest.mark.mode_difference("null")
async def test_null_in_an_action_counts_as_omitted_except_on_vaults_api_in_vault_mode(applies: bool) -> None:
    node = await CoreNode().bootstrap()
    auth = await node.auth("auth/token/create", {"policies": ["app"], "renewable": None})
    assert auth["renewable"] is not applies
    with pytest.raises(InvalidArgument, match="bytes must not be null") if applies else nullcontext():
        await write(node, "sys/tools/random", {"bytes": None})
    await write(node, "sys/tools/random/8", {"bytes": None, "source": None})


async def test_a_fraction_becomes_a_string_with_its_spelling() -> None:
    node = await CoreNode().bootstrap()
    await write(node, "sys/mounts/secret/tune", parse_object(b'{"description": 1.10}', field="data"))
    assert (await node.ask("read", "sys/mounts/secret/tune"))["description"] == "1.10"
