"""Several CA keys in one SSH mount."""

import pytest
from cryptography.hazmat.primitives.serialization import load_ssh_public_identity
from support.node.core_node import CoreNode

from holdfast.engines.ssh import SshEngine
from holdfast.engines.ssh.keys import new_key, pem_of
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied

KEY = {"key_type": "ed25519"}
ROLE = {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "*", "default_user": "ada"}


async def two_issuers():
    node = await CoreNode(engines=[SshEngine()]).bootstrap()
    await node.ask("update", "sys/mounts/ssh", {"type": "ssh"})
    await node.ask("update", "ssh/config/ca", KEY)
    await node.ask("update", "ssh/issuer/default", {"issuer_name": "old"})
    await node.ask("update", "ssh/issuers/import/new", KEY)
    await node.ask("update", "ssh/roles/r", ROLE)
    return node


async def signer(node):
    certificate = load_ssh_public_identity((await node.ask("update", "ssh/issue/r", KEY))["signed_key"].encode())
    certificate.verify_cert_signature()
    issuers = (await node.ask("list", "ssh/issuers"))["key_info"].values()
    key = certificate.signature_key()
    return [each["issuer_name"] for each in issuers if load_ssh_public_identity(each["public_key"].encode()) == key]


async def test_released_routes_follow_the_default():
    node = await two_issuers()
    for name in ("old", "new", "new", "old"):
        await node.ask("update", "ssh/config/issuers", {"default": name})
        assert await signer(node) == [name]
        issuer = await node.ask("read", f"ssh/issuer/{name}")
        assert await node.ask("read", "ssh/config/ca") == {"public_key": issuer["public_key"]}
    with pytest.raises(FailedPrecondition, match="nothing was deleted"):
        await node.ask("delete", "ssh/config/ca")
    assert len((await node.ask("list", "ssh/issuers"))["keys"]) == 2
    await node.ask("delete", "ssh/issuer/new")
    await node.ask("delete", "ssh/config/ca")
    with pytest.raises(NotFound):
        await node.ask("list", "ssh/issuers")


async def test_role_of_a_deleted_issuer_signs_with_no_other():
    node = await two_issuers()
    await node.ask("update", "ssh/roles/r", {**ROLE, "issuer_ref": "new"})
    assert await signer(node) == ["new"]
    assert (await node.respond("delete", "ssh/issuer/new")).warnings[0].endswith(": r")
    with pytest.raises(InvalidArgument, match="no issuer"):
        await signer(node)


async def test_repeated_import_adds_one_issuer():
    node = await two_issuers()
    key = {"private_key": pem_of(new_key("ed25519", 0))}
    first = await node.ask("update", "ssh/issuers/import/third", key)
    assert await node.ask("update", "ssh/issuers/import", {**key, "set_default": True}) == first
    assert await signer(node) == ["third"]


@pytest.mark.parametrize("name", ["old", "Default", "a b", "00000000-0000-0000-0000-000000000000"])
async def test_ambiguous_name_is_rejected(name):
    node = await two_issuers()
    with pytest.raises(InvalidArgument, match="name"):
        await node.ask("update", "ssh/issuer/new", {"issuer_name": name})


@pytest.mark.parametrize(
    ("path", "data"), [("config/issuers", {"default": "new"}), ("issuers/import", {**KEY, "set_default": True})]
)
async def test_policy_that_cannot_delete_the_ca_cannot_replace_it(path, data):
    node = await two_issuers()
    await node.ask("update", "sys/policies/acl/app", {"policy": 'path "ssh/*" { capabilities = ["update"] }'})
    token = await node.token_by("auth/token/create", {"policies": ["app"]})
    with pytest.raises(PermissionDenied, match="config/ca"):
        await node.ask("update", f"ssh/{path}", data, token=token)
    assert await signer(node) == ["old"]


async def test_more_principals_than_openssh_reads_are_rejected():
    node = await two_issuers()
    users = [f"user-{number}" for number in range(257)]
    assert await node.ask("update", "ssh/issue/r", {**KEY, "valid_principals": users[:256]})
    with pytest.raises(InvalidArgument, match="256"):
        await node.ask("update", "ssh/issue/r", {**KEY, "valid_principals": users})


@pytest.mark.parametrize("path", ["ssh/issuers/import", "ssh/issuers/import/third"])
async def test_denied_parameter_of_the_ca_is_denied_for_issuers(path):
    node = await two_issuers()
    policy = """
        path "ssh/issuers/*" { capabilities = ["update"] }
        path "ssh/config/ca" {
            capabilities = ["update"]
            denied_parameters = { private_key = [] }
        }
    """
    await node.ask("update", "sys/policies/acl/app", {"policy": policy})
    token = await node.token_by("auth/token/create", {"policies": ["app"]})
    with pytest.raises(PermissionDenied):
        await node.ask("update", path, {"private_key": pem_of(new_key("ed25519", 0))}, token=token)
    assert await node.ask("update", path, KEY, token=token)


async def test_reference_that_cannot_apply_is_not_ignored():
    node = await two_issuers()
    with pytest.raises(InvalidArgument, match="no issuer"):
        await node.ask("update", "ssh/roles/r", {**ROLE, "issuer_ref": "missing"}, vault_api=True)
    with pytest.raises(InvalidArgument, match="the role selects"):
        await node.ask("update", "ssh/issue/r", {**KEY, "issuer_ref": "new"}, vault_api=True)


async def test_first_issuer_becomes_the_default():
    node = await two_issuers()
    await node.ask("delete", "ssh/issuer/new")
    await node.ask("delete", "ssh/config/ca")
    for name in ("first", "second"):
        await node.ask("update", f"ssh/issuers/import/{name}", KEY)
        assert await signer(node) == ["first"]
    await node.ask("delete", "ssh/issuer/first")
    await node.ask("update", "ssh/issuers/import/third", KEY)
    with pytest.raises(InvalidArgument, match="no default issuer"):
        await signer(node)


async def test_config_ca_replaces_a_default_that_nobody_chose_but_only_once():
    node = await two_issuers()
    await node.ask("delete", "ssh/issuer/new")
    await node.ask("delete", "ssh/config/ca")
    await node.ask("update", "ssh/issuers/import/first", KEY)
    await node.ask("update", "ssh/config/ca", KEY)
    assert await signer(node) == [""]
    with pytest.raises(FailedPrecondition, match="already configured"):
        await node.ask("update", "ssh/config/ca", KEY)
    await node.ask("update", "ssh/config/issuers", {"default": "first"})
    assert await signer(node) == ["first"]
    with pytest.raises(FailedPrecondition, match="already configured"):
        await node.ask("update", "ssh/config/ca", KEY)
