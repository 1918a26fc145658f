"""What auth methods and the token store do with data from a Vault snapshot, in cases that need no real Vault."""

import base64
import hmac
import json
from typing import Any

import bcrypt
import pytest
from support.fakes.stub_http_server import stub_http_server
from support.inputs.client_certificates import Authority
from support.node.core_node import CoreNode
from support.node.engines import engine_node
from support.node.leases import issue_lease, live_credentials

from holdfast.auth.cert import CertMethod
from holdfast.auth.common import passwords
from holdfast.auth.github import GithubMethod
from holdfast.auth.userpass import UserpassMethod
from holdfast.core.plugin.conformance.leasing import LeaseEngine
from holdfast.core.tokens import vault_tokens
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument, Unauthenticated

DIGEST = {"digest": "a" * 64}
SHORT_ID = "hvs.0123456789abcdefghijklmn"


async def importing(node: CoreNode, method: str = "") -> CoreNode:
    """Return the node after a finished import, when it serves everybody and its import paths are still open."""
    await node.bootstrap()
    await node.ask("delete", "sys/mounts/secret")
    for step in ("begin", "finish"):
        await node.ask("update", f"sys/import/{step}", DIGEST)
    if method:
        await node.ask("update", f"sys/auth/{method}", {"type": method})
    return node


async def import_token(node: CoreNode, token_id: str, namespace: str = "", **fields: Any) -> None:
    times = {"creation_time": int(node.time), "expire_time": int(node.time) + 600}
    token = {"id": token_id, "accessor": f"of-{token_id}", "policies": ["default"], **times, **fields}
    await node.ask("update", "auth/token/import/tokens", {"tokens": [token]}, namespace=namespace)


async def import_user(node: CoreNode, name: str, password: str, cost: int, **fields: Any) -> None:
    hashed = bcrypt.hashpw(password.encode()[:72], bcrypt.gensalt(cost, b"2a")).decode()
    await node.ask("update", f"auth/userpass/import/users/{name}", {"password_hash": hashed, **fields})


async def test_imported_token_is_bound_to_the_role_that_the_import_created() -> None:
    node = await importing(CoreNode(), "approle")
    role = {"role_id": "web"}
    await node.ask("update", "auth/approle/role/web", role)
    accessor = (await node.ask("read", "sys/auth"))["approle/"]["accessor"]
    login = {"mount_accessor": accessor, "login": {"role_name": "web"}, "path": "auth/approle/login"}
    await import_token(node, SHORT_ID, renewable=True, **login)
    await node.ask("update", "auth/token/renew-self", token=SHORT_ID)
    await node.ask("delete", "auth/approle/role/web")
    await node.ask("update", "auth/approle/role/web", role)
    with pytest.raises(FailedPrecondition, match="created again"):
        await node.ask("update", "auth/token/renew-self", token=SHORT_ID)


async def test_imported_token_ends_with_its_imported_user() -> None:
    node = await importing(CoreNode(), "userpass")
    await import_user(node, "ann", "password", 4)
    accessor = (await node.ask("read", "sys/auth"))["userpass/"]["accessor"]
    await import_token(node, SHORT_ID, mount_accessor=accessor, meta={"username": "Ann"})
    await node.ask("read", "auth/token/lookup-self", token=SHORT_ID)
    await node.ask("delete", "auth/userpass/users/ann")
    await node.ask("update", "auth/userpass/users/ann", {"password": "password"})
    with pytest.raises(Unauthenticated):
        await node.ask("read", "auth/token/lookup-self", token=SHORT_ID)


class Work:
    """Counts the bcrypt rounds and the Argon2id hashes that the node computes."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self._rounds = self._argon2 = 0
        for name in ("checkpw", "hashpw"):
            monkeypatch.setattr(bcrypt, name, self._count_rounds(getattr(bcrypt, name)))
        derive = passwords._derive

        def count_argon2(*args: Any) -> bytes:
            self._argon2 += 1
            return derive(*args)

        monkeypatch.setattr(passwords, "_derive", count_argon2)

    def _count_rounds(self, function: Any) -> Any:
        def counted(password: bytes, setting: bytes) -> Any:
            self._rounds += 2 ** int(setting[4:6])
            return function(password, setting)

        return counted

    async def of_login(self, node: CoreNode, name: str, password: str) -> tuple[bool, int, int]:
        """Return whether a login succeeds, its bcrypt rounds and its Argon2id hashes."""
        self._rounds = self._argon2 = 0
        try:
            await node.auth(f"auth/userpass/login/{name}", {"password": password}, token="")
        except Unauthenticated:
            return False, self._rounds, self._argon2
        return True, self._rounds, self._argon2


async def test_every_rejection_costs_the_same_while_bcrypt_hashes_remain(monkeypatch: pytest.MonkeyPatch) -> None:
    node = await importing(CoreNode(methods=[UserpassMethod()]), "userpass")
    await import_user(node, "cheap", "right", 4)
    await import_user(node, "costly", "right", 7)
    await import_user(node, "elsewhere", "wrong", 5, token_bound_cidrs="10.0.0.0/8")
    await node.ask("update", "auth/userpass/users/native", {"password": "right"})
    work = Work(monkeypatch)
    for name in ("cheap", "costly", "elsewhere", "native", "unknown"):
        assert await work.of_login(node, name, "wrong") == (False, 2**7, 1), name

    await node.ask("delete", "auth/userpass/users/costly")
    assert await work.of_login(node, "unknown", "wrong") == (False, 2**5, 1)
    await node.ask("update", "auth/userpass/users/elsewhere/password", {"password": "another"})
    assert await work.of_login(node, "cheap", "right") == (True, 2**4, 1)
    assert await work.of_login(node, "cheap", "right") == (True, 0, 1)
    assert await work.of_login(node, "unknown", "wrong") == (False, 0, 1)


async def test_an_imported_password_survives_an_update_but_not_a_reset() -> None:
    node = await importing(CoreNode(methods=[UserpassMethod()]), "userpass")
    long_password = "ü" * 50
    for name in ("updated", "reset"):
        await import_user(node, name, long_password, 4)
    await node.ask("update", "auth/userpass/users/updated", {"token_ttl": "1h"})
    await node.ask("update", "auth/userpass/users/reset", {"password": "another"})
    await node.auth("auth/userpass/login/updated", {"password": long_password}, token="")
    with pytest.raises(Unauthenticated):
        await node.auth("auth/userpass/login/reset", {"password": long_password}, token="")
    with pytest.raises(InvalidArgument, match="cost"):
        await node.ask("update", "auth/userpass/import/users/slow", {"password_hash": "$2a$20$" + "." * 53})


def long_form(key: bytes) -> str:
    payload = bytes([0x0A, len(SHORT_ID)]) + SHORT_ID.encode() + b"\x10\x07"
    signed = b"\x08\x01\x12\x20" + hmac.digest(key, payload, "sha256") + bytes([0x1A, len(payload)]) + payload
    return "hvs." + base64.urlsafe_b64encode(signed).decode().rstrip("=")


def test_only_the_exact_long_form_under_the_right_key_is_verified() -> None:
    token = long_form(b"key")
    assert vault_tokens.short_id(token, b"key") == SHORT_ID
    assert vault_tokens.short_id(token, b"another key") is None
    others = {token[:at] + character + token[at + 1 :] for at in range(4, len(token)) for character in "AB-+/=ü\ud800"}
    others |= {token[:length] for length in range(len(token))} | {f"{token}=", f"{token}AA", f"{token}\n"}
    assert {vault_tokens.short_id(other, b"key") for other in others - {token}} == {None}


async def test_a_token_is_imported_only_into_the_namespace_of_its_suffix() -> None:
    node = await importing(CoreNode())
    team = (await node.ask("update", "sys/namespaces/team"))["id"]
    await import_token(node, f"s.token.{team}", "team")
    assert await node.ask("read", "auth/token/lookup-self", token=f"s.token.{team}", namespace="team")
    for token_id, namespace, fields in (
        (f"s.other.{team}", "", {}),
        ("s.other", "team", {}),
        (f"s.other.{team}", "team", {"policies": ["root"]}),
        ("s.other", "", {"expire_time": None}),
        ("s.other", "", {"expire_time": int(node.time)}),
        ("s.other", "", {"mount_accessor": "auth_userpass_00000000"}),
    ):
        with pytest.raises(InvalidArgument):
            await import_token(node, token_id, namespace, **fields)
    with pytest.raises(AlreadyExists):
        await import_token(node, f"s.token.{team}", "team", accessor="another")


async def test_an_entity_keeps_an_id_with_openbaos_namespace_suffix() -> None:
    node = await importing(CoreNode())
    entity_id = "dcdf333e-af87-2e7c-4db0-660eaa465c61.BC8fFS"
    entity = {"id": entity_id, "name": "ada", "policies": ["own"], "created": 1, "updated": 1}
    await node.ask("update", "identity/import/entities", {"entities": [entity]})
    await import_token(node, "s.ada", entity_id=entity_id)
    assert (await node.ask("read", "auth/token/lookup-self", token="s.ada"))["identity_policies"] == ["own"]
    for suffix in (".", "./other", ".."):
        with pytest.raises(InvalidArgument):
            await node.ask(
                "update", "identity/import/entities", {"entities": [entity | {"id": entity_id[:36] + suffix}]}
            )


async def test_revoking_an_imported_parent_revokes_the_leases_of_its_child() -> None:
    rig = engine_node(LeaseEngine())
    node = await importing(rig)
    await node.ask("update", "auth/token/import/key", {"key": base64.b64encode(b"key").decode()})
    await import_token(node, "s.child", parent=SHORT_ID, policies=["root"])
    await import_token(node, SHORT_ID, policies=["root"])
    await node.ask("update", "sys/import/activate")
    await node.ask("update", "sys/mounts/lease", {"type": "leasing"})
    await node.ask("update", "lease/config/r", {"ttl": "300s", "max_ttl": "1h"})
    await issue_lease(rig, token="s.child")
    await rig.jobs.expire_leases()
    assert len(await live_credentials(rig)) == 1
    await node.ask("update", "auth/token/revoke-self", token=long_form(b"key"))
    await rig.jobs.expire_leases()
    assert await live_credentials(rig) == set()


async def test_revoking_a_parent_revokes_its_imported_child_in_another_namespace() -> None:
    rig = engine_node(LeaseEngine())
    node = await importing(rig)
    child = "s.child." + (await node.ask("update", "sys/namespaces/team"))["id"]
    with pytest.raises(InvalidArgument):
        await import_token(node, child, "team", parent="s.parent")
    await import_token(node, "s.parent")
    await import_token(node, child, "team", parent="s.parent")
    await rig.jobs.expire_leases()
    await node.ask("read", "auth/token/lookup-self", token=child, namespace="team")
    await node.ask("update", "auth/token/revoke-self", token="s.parent")
    await rig.jobs.expire_leases()
    with pytest.raises(Unauthenticated):
        await node.ask("read", "auth/token/lookup-self", token=child, namespace="team")


async def test_inferred_groups_renew_a_token_but_never_join_an_identity_group() -> None:
    node = await importing(CoreNode(methods=[GithubMethod()]), "github")
    config = {"organization": "acme", "organization_id": 7, "base_url": "http://127.0.0.1:1"}
    await node.ask("update", "auth/github/config", config)
    await node.ask("update", "auth/github/map/teams/ops", {"value": "ops"})
    accessor = (await node.ask("read", "sys/auth"))["github/"]["accessor"]
    group = (await node.ask("update", "identity/group", {"type": "external", "policies": "admin"}))["id"]
    await node.ask("update", "identity/group-alias", {"name": "ops", "mount_accessor": accessor, "canonical_id": group})
    await import_token(
        node,
        "s.ada",
        policies=["default", "ops"],
        renewable=True,
        mount_accessor=accessor,
        entity_id=(await node.ask("update", "identity/entity", {"name": "ada"}))["id"],
        meta={"username": "ada", "org": "acme"},
        login={":imported_groups": json.dumps(["ops"])},
    )
    assert (await node.auth("auth/token/renew-self", token="s.ada"))["policies"] == ["default", "ops"]
    await node.ask("delete", "auth/github/map/teams/ops")
    with pytest.raises(FailedPrecondition, match="policies"):
        await node.auth("auth/token/renew-self", token="s.ada")


async def test_an_imported_crl_applies_until_its_url_replaces_it() -> None:
    method = CertMethod()
    node = await importing(CoreNode(methods=[method]), "cert")
    ca = Authority(now=node.runtime.now())
    clients = [ca.issue(name) for name in ("early", "late")]

    async def accepted() -> list[bool]:
        results = []
        for client in clients:
            try:
                results.append(bool(await node.auth("auth/cert/login", token="", certificates=client.chain)))
            except Unauthenticated:
                results.append(False)
        return results

    await node.ask("update", "auth/cert/certs/web", {"certificate": ca.pem})
    with stub_http_server(lambda _: (200, ca.revoke(*clients).encode())) as url:
        serials = f"{clients[1].certificate.serial_number}0 {clients[0].certificate.serial_number}"
        await node.ask("update", "auth/cert/import/crls/ca", {"serials": serials, "url": url})
        assert await accepted() == [False, True]
        await node.ask("update", "sys/import/activate")
        await node.periodic_work(method).step()
    assert await accepted() == [False, False]
