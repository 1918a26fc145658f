"""Normalization of login and role input: trailing newlines, grouped digits and Unicode."""

import unicodedata
from typing import Any

import pytest
from support.node.core_node import CoreNode

from holdfast.auth import ldap
from holdfast.auth.aws import api, documents
from holdfast.auth.aws.engine import AwsMethod
from holdfast.auth.common import passwords
from holdfast.auth.common.ldap_search import Person
from holdfast.auth.ldap import LdapMethod
from holdfast.proto.errors import Unauthenticated


async def node_with(*methods: Any) -> CoreNode:
    node = await CoreNode(methods=methods).bootstrap()
    for name in ("userpass", "approle", *(method.type for method in methods)):
        await node.ask("update", f"sys/auth/{name}", {"type": name})
    return node


async def login(node: CoreNode, path: str, **data: str) -> dict[str, Any]:
    return await node.auth(f"auth/{path}", data, token="")


async def test_id_may_have_trailing_newline() -> None:
    node = await node_with()
    await node.ask("update", "auth/approle/role/ci", {"token_policies": "ci"})
    role_id = (await node.ask("read", "auth/approle/role/ci/role-id"))["role_id"]
    secret_id = (await node.ask("update", "auth/approle/role/ci/secret-id"))["secret_id"]
    await login(node, "approle/login", role_id=f"{role_id}\n", secret_id=f" {secret_id}\r\n")
    await node.ask("update", "auth/approle/role/ci/custom-secret-id", {"secret_id": "of my own\n"})
    await login(node, "approle/login", role_id=role_id, secret_id="of my own\n")
    with pytest.raises(Unauthenticated):
        await login(node, "approle/login", role_id=role_id, secret_id="of my own")


async def test_password_is_unicode_normalized() -> None:
    node, typed = await node_with(), "Grüße aus Łódź"
    await node.ask("update", "auth/userpass/users/ada", {"password": unicodedata.normalize("NFD", typed)})
    for form in ("NFC", "NFD"):
        await login(node, "userpass/login/ada", password=unicodedata.normalize(form, typed))  # type: ignore[arg-type]
    apart = unicodedata.normalize("NFD", typed)
    salt, parameters = bytes(16), (passwords.MEMORY_KIB, passwords.ITERATIONS, passwords.LANES)
    older = passwords.PasswordHash(1, *parameters, salt, passwords._derive(apart, salt, *parameters))
    assert passwords.matches(apart, older), "a hash from before is of what was sent"


async def test_aws_account_id_is_accepted_in_console_format(monkeypatch: pytest.MonkeyPatch) -> None:
    document = documents.Document("i-1", "123456789012", "eu-west-1", "ami-1", "2027-01-01T00:00:00Z")
    monkeypatch.setattr(documents, "verify_document", lambda *_: document)
    monkeypatch.setattr(api, "instance", lambda *_: api.Instance("i-1", "123456789012", "ami-1", "", "", ""))
    node = await node_with(AwsMethod())
    client = {"endpoint": "http://127.0.0.1:1", "access_key": "x", "secret_key": "x"}
    await node.ask("update", "auth/aws/config/client", client)
    await node.ask("update", "auth/aws/role/db", {"auth_type": "ec2", "bound_account_id": "1234-5678-9012"})
    await login(node, "aws/login", role="db", pkcs7="x")


async def test_identity_group_matches_directory_spelling(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ldap, "authenticate_user", lambda *_: Person("cn=ada", ("Domain Admins", "ops")))
    node = await node_with(LdapMethod())
    await node.ask("update", "auth/ldap/config", {"url": "ldaps://127.0.0.1:1", "userdn": "dc=x"})
    accessor = (await node.ask("read", "sys/auth"))["ldap/"]["accessor"]
    for name, alias in (("admins", "Domain Admins"), ("operators", "ops"), ("others", "Ops")):
        group = await node.ask("update", "identity/group", {"name": name, "type": "external", "policies": name})
        alias_of = {"name": alias, "mount_accessor": accessor, "canonical_id": group["id"]}
        await node.ask("update", "identity/group-alias", alias_of)
    found = await login(node, "ldap/login/ada", password="x")
    assert found["identity_policies"] == ["admins", "operators"]
