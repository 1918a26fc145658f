"""null in a patch: it clears merged metadata, and resets a setting to that of a new object."""

from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.pki import pki

from holdfast.proto.errors import InvalidArgument, PermissionDenied

METADATA = {"custom_metadata": {"owner": "shop"}}


@pytest.mark.both_modes
@pytest.mark.usefixtures("vault_mode")
@pytest.mark.parametrize(
    ("path", "name"),
    [
        ("sys/namespaces/team", "custom_metadata"),
        ("secret/metadata/app", "custom_metadata"),
        ("secret/metadata/app", "tags"),
    ],
)
async def test_only_null_clears_merged_metadata(path: str, name: str) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", path, METADATA)
    for data in ({}, {name: {}}, {name: []}):
        await node.ask("patch", path, data)
        assert (await node.ask("read", path))["custom_metadata"] == METADATA["custom_metadata"]
    await node.ask("patch", path, {name: None})
    assert not (await node.ask("read", path))["custom_metadata"]


async def test_clearing_metadata_is_authorized_like_changing_it() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "secret/metadata/app", METADATA)
    policy = 'path "secret/metadata/*" {\ncapabilities = ["patch"]\ndenied_parameters = { custom_metadata = [] }\n}'
    await node.ask("update", "sys/policies/acl/user", {"policy": policy})
    token = await node.token_by("auth/token/create", {"policies": ["user"]})
    for name in ("custom_metadata", "tags"):
        with pytest.raises(PermissionDenied):
            await node.ask("patch", "secret/metadata/app", {name: None}, token=token)


@pytest.mark.both_modes
@pytest.mark.usefixtures("vault_mode")
@pytest.mark.parametrize(
    ("path", "name", "value"),
    [
        ("secret/metadata/app", "max_versions", 3),
        ("pki/roles/r", "allowed_domains", ["example.com"]),
        ("secret/metadata/app", "cas_required", True),
        ("pki/roles/r", "enforce_hostnames", False),
        ("pki/roles/r", "allow_any_name", True),
        ("pki/roles/r", "key_usage", ["CertSign"]),
        ("pki/issuer/default", "ocsp_servers", ["http://ocsp.example.com"]),
    ],
)
async def test_null_in_a_patch_resets_a_setting(path: str, name: str, value: Any) -> None:
    node = await pki()
    await node.ask("update", path, METADATA if path.startswith("secret/") else {})
    initial = (await node.ask("read", path))[name]
    await node.ask("update", path, {name: value})
    await node.ask("patch", path, {name: None})
    assert (await node.ask("read", path))[name] == initial != value


@pytest.mark.both_modes
@pytest.mark.usefixtures("vault_mode")
async def test_null_does_not_clear_a_secrets_data() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "secret/data/app", {"data": {"a": "b"}})
    with pytest.raises(InvalidArgument):
        await node.ask("patch", "secret/data/app", {"data": None})
