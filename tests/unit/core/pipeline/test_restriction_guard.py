"""A write does not lose a stored restriction by omitting it, by null, or by spaces in a list of policies."""

from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from support.node.core_node import CoreNode
from support.node.feature_levels import set_level
from support.node.leader_and_follower import Pair

from holdfast.auth.approle import ApproleMethod
from holdfast.auth.jwt import JwtMethod
from holdfast.auth.userpass import UserpassMethod
from holdfast.core.request import Response
from holdfast.engines.pki import PkiEngine
from holdfast.engines.ssh import SshEngine
from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import FailedPrecondition, InvalidArgument
from holdfast.storage.feature_level import FeatureLevel

SSH = {"key_type": "ca", "allow_user_certificates": True}
PUBLIC_KEY = Ed25519PrivateKey.generate().public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)


async def start() -> CoreNode:
    engines, methods = [SshEngine(), PkiEngine(), TransitEngine()], [ApproleMethod(), JwtMethod(), UserpassMethod()]
    node = await CoreNode(engines=engines, methods=methods).bootstrap()
    for engine in engines:
        await node.ask("update", f"sys/mounts/{engine.type}", {"type": engine.type})
    for method in methods:
        await node.ask("update", f"sys/auth/{method.type}", {"type": method.type})
    return node


async def write(node: CoreNode, path: str, data: dict[str, Any], **options: Any) -> Response:
    return await node.core.handle(node.request("update", path, data, **options))


@pytest.mark.parametrize(
    ("path", "base", "restrictions"),
    [
        ("ssh/roles/r", SSH, {"default_critical_options": {"force-command": "backup"}, "max_ttl": 3600}),
        ("pki/roles/r", {}, {"max_ttl": 3600, "allow_localhost": False, "key_bits": 4096, "key_usage": ["CertSign"]}),
        ("auth/jwt/config", {"jwt_validation_pubkeys": [PUBLIC_KEY.decode()]}, {"bound_issuer": "https://idp.example"}),
    ],
)
async def test_a_replacing_write_names_the_restrictions_that_it_drops(
    path: str, base: dict[str, Any], restrictions: dict[str, Any]
) -> None:
    node = await start()
    await write(node, path, base | restrictions, keeps_restrictions=True)
    stored = await node.ask("read", path)
    with pytest.raises(FailedPrecondition) as caught:
        await write(node, path, base, keeps_restrictions=True)
    assert set(caught.value.details["dropped"].split(",")) == restrictions.keys()
    assert await node.ask("read", path) == stored
    warning = (await write(node, path, base)).warnings[-1]
    assert all(name in warning for name in restrictions)
    assert await node.ask("read", path) != stored


@pytest.mark.parametrize(
    ("path", "first", "second"),
    [
        ("ssh/roles/r", SSH | {"allowed_users": "a", "default_extensions": {"permit-pty": ""}}, SSH),
        ("ssh/roles/r", SSH | {"max_ttl": "1h"}, SSH | {"max_ttl": 0}),
        ("pki/roles/r", {"allow_subdomains": True, "allowed_domains": "a.example"}, {"key_type": "ec"}),
        ("auth/approle/role/r", {"token_bound_cidrs": "10.0.0.0/8"}, {"token_ttl": "1h"}),
        ("auth/approle/role/r", {"token_policies": "a"}, {"policies": "b"}),
        ("sys/policy/p", {"rules": "# first"}, {"policy": "# second"}),
        ("sys/policies/acl/p", {"policy": "# first"}, {"rules": "# second"}),
    ],
)
async def test_a_write_that_drops_no_restriction_passes(
    path: str, first: dict[str, Any], second: dict[str, Any]
) -> None:
    node = await start()
    await write(node, path, first, vault_api=True)
    assert not [text for text in (await write(node, path, second, keeps_restrictions=True)).warnings if "reset" in text]


async def test_a_writer_needs_no_read_capability() -> None:
    node = await start()
    await write(node, "ssh/roles/r", SSH | {"max_ttl": "1h"})
    await write(node, "sys/policies/acl/writer", {"policy": 'path "ssh/roles/*" { capabilities = ["update"] }'})
    token = await node.token_by("auth/token/create", {"policies": ["writer"]})
    with pytest.raises(FailedPrecondition, match="max_ttl"):
        await write(node, "ssh/roles/r", SSH, keeps_restrictions=True, token=token)


@pytest.mark.parametrize("vault_api", [False, True])
@pytest.mark.parametrize(
    ("path", "base", "name", "value"),
    [
        ("auth/approle/role/r", {}, "secret_id_bound_cidrs", ["10.0.0.0/8"]),
        ("auth/approle/role/r", {}, "secret_id_num_uses", 3),
        ("auth/approle/role/r", {}, "token_policies", ["no-payroll"]),
        ("auth/approle/role/r", {}, "policies", ["no-payroll"]),
        ("auth/token/roles/r", {}, "disallowed_policies", ["admin"]),
        ("ssh/roles/r", SSH, "max_ttl", 60),
        ("pki/roles/r", {}, "key_usage", ["CertSign"]),
        ("identity/entity/name/ada", {}, "disabled", True),
        ("identity/entity", {"name": "ada"}, "policies", ["no-payroll"]),
        ("identity/group", {"name": "temps"}, "policies", ["no-payroll"]),
        ("transit/keys/k/config", {}, "auto_rotate_period", 86_400),
    ],
)
async def test_null_is_rejected_once_a_restriction_is_stored(
    path: str, base: dict[str, Any], name: str, value: Any, vault_api: bool
) -> None:
    node = await start()
    await write(node, "transit/keys/k", {})
    for sent in (None, None, value):  # Go clients send null for whatever is unset
        await write(node, path, base | {name: sent}, vault_api=vault_api)
    for _ in range(2):  # the first attempt has cleared nothing
        with pytest.raises(InvalidArgument, match=f"{name} must not be null"):
            await write(node, path, base | {name: None}, vault_api=vault_api)


async def test_null_is_rejected_on_the_path_of_a_users_policies() -> None:
    node = await start()
    await write(node, "auth/userpass/users/ada", {"password": "long-password", "token_policies": "no-payroll"})
    with pytest.raises(InvalidArgument, match="token_policies must not be null"):
        await write(node, "auth/userpass/users/ada/policies", {"token_policies": None}, vault_api=True)


@pytest.mark.parametrize("name", ["allowed_policies", "disallowed_policies", "disallowed_policies_glob"])
async def test_spaces_do_not_separate_policies(name: str) -> None:
    node = await start()
    with pytest.raises(InvalidArgument, match="separate names with commas"):
        await write(node, "auth/token/roles/r", {name: "web, payroll admin"})
    await write(node, "auth/token/roles/r", {name: ["payroll admin"]})
    await write(node, "sys/policies/acl/payroll admin", {"policy": "# empty"})
    await write(node, "auth/token/roles/r", {name: "web, Payroll Admin"})


async def test_a_follower_forwards_the_request_to_keep_restrictions_only_to_a_leader_that_knows_it() -> None:
    pair = await Pair(engines=[SshEngine()]).start()
    await pair.leader.ask("update", "sys/mounts/ssh", {"type": "ssh"})
    await write(pair.leader, "ssh/roles/r", SSH | {"max_ttl": "1h"})
    with pytest.raises(FailedPrecondition, match="max_ttl"):
        await write(pair.follower, "ssh/roles/r", SSH, keeps_restrictions=True)
    await set_level(pair.leader, FeatureLevel.V0_9)
    assert "max_ttl" in (await write(pair.follower, "ssh/roles/r", SSH, keeps_restrictions=True)).warnings[-1]
