"""SSH role restrictions with Vault's semantics. test_ssh_certificates.py verifies them with OpenSSH."""

import base64
from typing import Any

import pytest
from cryptography.hazmat.primitives.serialization import SSHCertificate, load_ssh_public_identity
from support.node.core_node import CoreNode
from support.samples.ssh import PUBLIC

from holdfast.common import insecure
from holdfast.core.request import Response
from holdfast.engines.ssh import SshEngine
from holdfast.engines.ssh.keys import new_key, public_of
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, PermissionDenied

USERS = {"key_type": "ca", "allow_user_certificates": True}
HOSTS = {"key_type": "ca", "allow_host_certificates": True}


async def ssh(role: dict[str, Any], authority: str = "ed25519") -> CoreNode:
    node = await CoreNode(engines=[SshEngine()]).bootstrap()
    await node.ask("update", "sys/mounts/ssh", {"type": "ssh"})
    await node.ask("update", "ssh/config/ca", {"key_type": authority})
    await node.ask("update", "ssh/roles/r", role)
    return node


async def certificate(node: CoreNode, **data: Any) -> SSHCertificate:
    signed = await node.ask("update", "ssh/sign/r", {"public_key": PUBLIC, **data})
    found = load_ssh_public_identity(signed["signed_key"].encode())
    assert isinstance(found, SSHCertificate)
    found.verify_cert_signature()
    assert found.serial == int(signed["serial_number"], 16)
    return found


async def test_certificate_matches_role_and_request() -> None:
    node = await ssh(
        {
            **USERS,
            "allowed_users": "ada, bob",
            "default_user": "ada",
            "ttl": "30m",
            "max_ttl": "1h",
            "default_extensions": {"permit-pty": ""},
            "default_critical_options": {"force-command": "ls"},
        }
    )
    found = await certificate(node)
    assert (found.valid_principals, found.extensions) == ([b"ada"], {b"permit-pty": b""})
    assert found.critical_options == {b"force-command": b"ls"}
    assert (found.valid_after, found.valid_before) == (int(node.time) - 30, int(node.time) + 1800)
    assert found.key_id.startswith(b"vault-root-")
    found = await certificate(node, valid_principals="bob,ada", ttl="1h")
    assert (found.valid_principals, found.valid_before) == ([b"bob", b"ada"], int(node.time) + 3600)


async def test_certificate_ttl_defaults_to_mount_tuning() -> None:
    node = await ssh({**USERS, "allowed_users": "ada", "default_user": "ada"})
    await node.ask("update", "sys/mounts/ssh/tune", {"default_lease_ttl": "1h", "max_lease_ttl": "2h"})
    assert (await certificate(node)).valid_before == int(node.time) + 3600
    with pytest.raises(InvalidArgument, match="7200 seconds"):
        await certificate(node, ttl="3h")


@pytest.mark.parametrize(
    ("role", "data"),
    [
        (USERS | {"allowed_users": "ada"}, {"valid_principals": "bob"}),
        (USERS | {"allowed_users": "ada"}, {"valid_principals": "ada,root"}),
        (USERS | {"allowed_users": "ada"}, {}),
        (USERS | {"allowed_users": "ada", "default_user": "root"}, {}),
        (USERS | {"allowed_users": ""}, {"valid_principals": "ada"}),
        (USERS | {"allowed_users": "*"}, {"valid_principals": "a", "cert_type": "host"}),
        (USERS | {"allowed_users": "*"}, {"valid_principals": "a", "key_id": "x"}),
        (USERS | {"allowed_users": "*"}, {"valid_principals": "a", "extensions": {"permit-pty": ""}}),
        (USERS | {"allowed_users": "*", "max_ttl": "1h"}, {"valid_principals": "a", "ttl": "2h"}),
        (USERS | {"allowed_users": "*"}, {"valid_principals": "a", "ttl": "9000h"}),
        (
            USERS | {"allowed_users": "*", "allowed_critical_options": "source-address"},
            {"valid_principals": "a", "critical_options": {"force-command": "x"}},
        ),
        (USERS | {"allowed_users": "*", "allowed_user_key_lengths": {"rsa": 4096}}, {"valid_principals": "a"}),
        (HOSTS | {"allowed_domains": "example.com", "allow_subdomains": True}, {"valid_principals": "example.com"}),
        (HOSTS | {"allowed_domains": "example.com", "allow_subdomains": True}, {"valid_principals": "badexample.com"}),
        (HOSTS | {"allowed_domains": "example.com", "allow_bare_domains": True}, {"valid_principals": "a.example.com"}),
        (HOSTS | {"allowed_domains": "*"}, {}),
    ],
)  # fmt: skip
async def test_request_outside_role_is_rejected(role: dict[str, Any], data: dict[str, Any]) -> None:
    node = await ssh(role)
    kind = {"cert_type": "host"} if role.get("allow_host_certificates") else {}
    with pytest.raises(InvalidArgument):
        await certificate(node, **{**kind, **data})


@pytest.mark.parametrize("algorithm", ["default", "rsa-sha2-256", "rsa-sha2-512"])
@pytest.mark.each_api
async def test_rsa_ca_uses_role_signature_algorithm(algorithm: str, vault_api: bool) -> None:
    node = await ssh(USERS | {"algorithm_signer": algorithm, "allowed_users": "ada", "default_user": "ada"}, "rsa")
    line = (await node.ask("update", "ssh/sign/r", {"public_key": PUBLIC}))["signed_key"]
    signed = load_ssh_public_identity(line.encode())
    assert isinstance(signed, SSHCertificate)
    signed.verify_cert_signature()
    default = "rsa-sha2-256" if vault_api else "rsa-sha2-512"
    assert base64.b64decode(line.split()[1]).count(algorithm.replace("default", default).encode()) == 1


async def test_allowed_key_lengths_are_enforced_per_type() -> None:
    lengths = {"rsa": [2048, 3072], "ecdsa-sha2-nistp256": 0, "ed25519": 0}
    node = await ssh({**USERS, "allowed_users": "*", "allowed_user_key_lengths": lengths})
    for key_type, bits, allowed in (("rsa", 2048, True), ("rsa", 4096, False), ("ec", 256, True), ("ec", 384, False)):
        wanted = {"valid_principals": "a", "public_key": public_of(new_key(key_type, bits))}
        if allowed:
            await certificate(node, **wanted)
        else:
            with pytest.raises(InvalidArgument):
                await certificate(node, **wanted)


async def test_allowed_users_support_identity_templates() -> None:
    node = await ssh(
        {
            **USERS,
            "allowed_users": "{{identity.entity.name}}",
            "allowed_users_template": True,
            "default_user": "{{identity.entity.name}}",
            "default_user_template": True,
            "default_extensions": {"login@github.com": "{{identity.entity.metadata.github}}"},
            "default_extensions_template": True,
        }
    )
    rule = 'path "ssh/sign/*" { capabilities = ["update"] }'
    await node.ask("update", "sys/policies/acl/sign", {"policy": rule})
    await node.ask("update", "sys/auth/userpass", {"type": "userpass"})
    await node.ask("update", "auth/userpass/users/ada", {"password": "correct horse", "token_policies": "sign"})
    login = await node.core.handle(
        node.request("update", "auth/userpass/login/ada", {"password": "correct horse"}, token="")
    )
    assert login.auth is not None
    entity = login.auth["entity_id"]
    await node.ask("update", f"identity/entity/id/{entity}", {"name": "ada", "metadata": {"github": "lovelace"}})
    asked = {"public_key": PUBLIC}
    signed = await node.ask("update", "ssh/sign/r", asked, token=login.auth["client_token"])
    found = load_ssh_public_identity(signed["signed_key"].encode())
    assert isinstance(found, SSHCertificate)
    assert found.valid_principals == [b"ada"]
    assert found.extensions == {b"login@github.com": b"lovelace"}
    assert found.key_id.startswith(b"vault-userpass-ada-")
    with pytest.raises(InvalidArgument):
        await node.ask("update", "ssh/sign/r", {**asked, "valid_principals": "bob"}, token=login.auth["client_token"])
    with pytest.raises(InvalidArgument):  # root has no entity
        await node.ask("update", "ssh/sign/r", asked)


async def test_otp_is_single_use_and_expires_with_lease() -> None:
    role = {"key_type": "otp", "default_user": "ada", "allowed_users": "bob", "cidr_list": "10.0.0.0/8"}
    node = await ssh({**role, "exclude_cidr_list": "10.9.0.0/16"})
    shown = {**role, "exclude_cidr_list": "10.9.0.0/16", "port": 22}
    assert await node.ask("read", "ssh/roles/r") == shown

    async def drawn() -> Response:
        return await node.core.handle(node.request("update", "ssh/creds/r", {"ip": "10.1.2.3"}))

    async def asked_about(given: Response) -> Any:
        assert given.data is not None
        return await node.ask("update", "ssh/verify", {"otp": given.data["key"]}, token="")

    used, unused = await drawn(), await drawn()
    assert used.data == {**(used.data or {}), "ip": "10.1.2.3", "key_type": "otp", "port": 22, "username": "ada"}
    assert await asked_about(used) == {"ip": "10.1.2.3", "role_name": "r", "username": "ada"}
    await node.ask("update", "sys/leases/revoke", {"lease_id": unused.lease_id, "sync": True})
    for gone in (used, unused):
        with pytest.raises(InvalidArgument):
            await asked_about(gone)
    for refused in ({"ip": "11.1.2.3"}, {"ip": "10.9.0.1"}, {"ip": "x"}, {"ip": "10.1.2.3", "username": "root"}):
        with pytest.raises(InvalidArgument):
            await node.ask("update", "ssh/creds/r", refused)
    with pytest.raises(InvalidArgument):
        await node.ask("update", "ssh/sign/r", {"public_key": PUBLIC})


async def test_default_user_may_list_several_users() -> None:
    node = await ssh({**USERS, "allowed_users": "*", "default_user": "deploy, web"})
    assert (await certificate(node)).valid_principals == [b"deploy", b"web"]


@pytest.mark.parametrize(
    ("template", "principals"),
    [
        ("{{identity.entity.metadata.logins}}", [b"deploy", b"root"]),
        ("team-{{identity.entity.metadata.logins}}", None),
        ("{{identity.entity.aliases.ACCESSOR.name}}", None),
        ("{{identity.entity.aliases.ACCESSOR.metadata.username}}", None),
        ("{{identity.entity.metadata.missing}}", None),
    ],
)
async def test_only_a_whole_metadata_value_expands_to_several_users(
    template: str, principals: list[bytes] | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = await ssh(USERS)
    await node.ask("update", "sys/auth/userpass", {"type": "userpass"})
    await node.ask("update", "sys/policies/acl/sign", {"policy": 'path "ssh/*" { capabilities = ["update"] }'})
    await node.ask("update", "auth/userpass/users/me,root", {"password": "password", "token_policies": "sign"})
    login = await node.auth("auth/userpass/login/me,root", {"password": "password"}, token="")
    await node.ask("update", f"identity/entity/id/{login['entity_id']}", {"metadata": {"logins": "deploy,root"}})
    template = template.replace("ACCESSOR", (await node.ask("read", "sys/auth"))["userpass/"]["accessor"])
    role = {"allowed_users": template, "default_user": template, "allow_empty_principals": True}
    flags = {"allowed_users_template": True, "default_user_template": True}
    await node.ask("update", "ssh/roles/r", USERS | role | flags)
    node.token = login["client_token"]
    if principals:
        assert (await certificate(node)).valid_principals == principals
        assert (await certificate(node, valid_principals="root")).valid_principals == [b"root"]
        monkeypatch.setattr(insecure, "is_forbidden", lambda: True)
        with pytest.raises(InvalidArgument, match="valid_principals"):
            await certificate(node, valid_principals="root")
    else:
        for requested in ("", "root"):
            with pytest.raises(InvalidArgument, match="valid_principals"):
                await certificate(node, valid_principals=requested)


@pytest.mark.parametrize(
    "role",
    [
        {"allowed_users": "admin-*"} | USERS,
        {"allowed_users": "ada,*"} | USERS,
        {"allowed_user_key_lengths": {"dsa": 1024}} | USERS,
        {"allowed_extensions": "permit-pty,*"} | USERS,
        {"allowed_domains": "example.com,*", "allow_bare_domains": True} | HOSTS,
        {"allowed_users": "{{identity.entity.name}}"} | USERS,
        {"default_user": "{{identity.entity.name}}"} | USERS,
        {"default_extensions": {"login": "{{identity.entity.name}}"}} | USERS,
        {"allowed_extensions": "permit-*"} | USERS,
        {"allowed_critical_options": "*"} | USERS,
        {"allowed_domains": "*.example.com", "allow_subdomains": True} | HOSTS,
        {"allowed_domains": "{{identity.entity.name}}", "allowed_domains_template": True} | HOSTS,
        {"allowed_users": "admin-*", "key_type": "otp", "default_user": "ada"},
    ],
)
async def test_a_pattern_that_can_never_match_is_reported_and_can_be_forbidden(
    role: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    node = await ssh(role)
    (warning,) = (await node.core.handle(node.request("update", "ssh/roles/r", role))).warnings
    assert next(iter(role)) in warning
    monkeypatch.setattr(insecure, "is_forbidden", lambda: True)
    with pytest.raises(InvalidArgument, match=next(iter(role))):
        await node.ask("update", "ssh/roles/new", role)
    findings = (await node.ask("read", "sys/diagnostics"))["findings"]
    assert [finding["path"] for finding in findings if finding["path"].startswith("ssh/")] == ["ssh/roles/r"]


async def test_sha_1_can_be_forbidden(monkeypatch: pytest.MonkeyPatch) -> None:
    role = USERS | {"allowed_users": "ada", "default_user": "ada", "algorithm_signer": "ssh-rsa"}
    node = await ssh(role)
    await node.ask("delete", "ssh/config/ca")
    await node.ask("update", "ssh/config/ca", {"key_bits": 2048})
    assert base64.b64decode((await certificate(node)).public_bytes().split()[1])[:-260].endswith(b"\x07ssh-rsa")
    monkeypatch.setattr(insecure, "is_forbidden", lambda: True)
    with pytest.raises(FailedPrecondition, match="SHA-1"):
        await certificate(node)


async def test_a_wildcard_among_other_entries_allows_only_those_entries() -> None:
    lists = {"allowed_users": "ada,*", "allowed_domains": "example.com,*", "allowed_extensions": "permit-pty,*"}
    node = await ssh(USERS | HOSTS | lists)
    await certificate(node, valid_principals="ada", extensions={"permit-pty": ""})
    for request in (
        {"valid_principals": "root"},
        {"valid_principals": "example.org", "cert_type": "host"},
        {"valid_principals": "ada", "extensions": {"permit-port-forwarding": ""}},
    ):
        with pytest.raises(InvalidArgument, match=r"not a valid value|not on allowed list"):
            await certificate(node, **request)
    role = {"key_type": "otp", "default_user": "ada", "allowed_users": "bob,*", "cidr_list": "10.0.0.0/8"}
    await node.ask("update", "ssh/roles/otp", role)
    with pytest.raises(InvalidArgument, match="does not allow this username"):
        await node.ask("update", "ssh/creds/otp", {"ip": "10.0.0.1", "username": "root"})


async def test_the_empty_strings_that_hvac_sends_for_unset_flags_and_durations_are_accepted() -> None:
    node = await ssh(USERS)
    unset = {"allowed_users_template": "", "allow_user_certificates": "", "ttl": "", "max_ttl": ""}
    await node.ask("update", "ssh/roles/r", unset | HOSTS | {"allowed_domains": "*"}, vault_api=True)
    assert not (await node.ask("read", "ssh/roles/r"))["allow_user_certificates"]
    request = {"public_key": PUBLIC, "valid_principals": "example.com", "cert_type": "host", "ttl": ""}
    assert (await node.ask("update", "ssh/sign/r", request, vault_api=True))["signed_key"]


OTP = {"key_type": "otp", "default_user": "ada", "cidr_list": "10.0.0.0/8"}


async def test_a_recreated_role_does_not_inherit_the_zero_address() -> None:
    node = await ssh(OTP)
    await node.ask("update", "ssh/config/zeroaddress", {"roles": "r"})
    assert await node.ask("update", "ssh/creds/r", {"ip": "2001:db8::1"})
    await node.ask("delete", "ssh/roles/r")
    await node.ask("update", "ssh/roles/r", OTP)
    with pytest.raises(InvalidArgument, match="IP does not belong to role"):
        await node.ask("update", "ssh/creds/r", {"ip": "2001:db8::1"})


async def test_the_zero_address_cannot_widen_a_role_that_a_policy_protects() -> None:
    node = await ssh(OTP)
    await node.ask("update", "ssh/roles/other", OTP)
    policy = 'path "ssh/*" { capabilities = ["update"] }\npath "ssh/roles/r" { capabilities = ["read"] }'
    await node.ask("update", "sys/policies/acl/p", {"policy": policy})
    token = await node.token_by("auth/token/create", {"policies": ["p"]})
    await node.ask("update", "ssh/config/zeroaddress", {"roles": "other"}, token=token)
    with pytest.raises(PermissionDenied):
        await node.ask("update", "ssh/config/zeroaddress", {"roles": "other,r"}, token=token)


async def test_the_zero_address_needs_valid_role_names() -> None:
    node = await ssh(OTP)
    for name in ("absent", "..", "r/x"):
        with pytest.raises(InvalidArgument):
            await node.ask("update", "ssh/config/zeroaddress", {"roles": name})
