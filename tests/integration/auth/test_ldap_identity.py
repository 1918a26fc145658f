"""One directory entry is one entity, whichever of its names is used to log in. With a real directory server."""

import itertools
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import ldap3
import pytest
from support.node.core_node import CoreNode
from support.samples.engines import KEYTAB
from support.servers.slapd import BASE, MANAGER, PASSWORDS, SEARCHER, Slapd, slapd
from support.servers.vault_server import vault_server

from holdfast.auth import kerberos
from holdfast.auth.kerberos import KerberosMethod, TicketVerification
from holdfast.auth.ldap import LdapMethod
from holdfast.core.logins.lockout import THRESHOLD
from holdfast.core.plugin.helpers.crypto.totp import Key, from_url, secret_of
from holdfast.proto.errors import FailedPrecondition, PermissionDenied, Unauthenticated

PASSWORD = "correct horse"
_numbers = itertools.count()


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Slapd]:
    with slapd(tmp_path_factory.mktemp("slapd")) as server:
        yield server


class Rig:
    """A node, and a directory subtree of its own in which ada logs in as "ada" or as "ada@example.com"."""

    def __init__(self, directory: Slapd, manager: ldap3.Connection) -> None:
        self.manager, self.base = manager, f"ou=case{next(_numbers)},{BASE}"
        self.node = CoreNode(methods=[LdapMethod(), KerberosMethod()])
        self.config = {
            "url": directory.plain,
            "binddn": SEARCHER,
            "bindpass": PASSWORDS["searcher"],
            "userattr": "uid",
            "userdn": self.base,
            "userfilter": "(|({{.UserAttr}}={{.Username}})(mail={{.Username}}))",
        }
        manager.add(self.base, "organizationalUnit")
        self.add_person("Ada", "ada@example.com")

    def add_person(self, uid: str, mail: str) -> None:
        attributes = {"cn": "Same Name", "sn": uid, "mail": mail, "userPassword": PASSWORD}
        self.manager.add(f"uid={uid},{self.base}", "inetOrgPerson", attributes)

    def change(self, uid: str, attribute: str, *values: str) -> None:
        self.manager.modify(f"uid={uid},{self.base}", {attribute: [(ldap3.MODIFY_REPLACE, list(values))]})

    async def start(self) -> None:
        await self.node.bootstrap()
        await self.node.ask("update", "sys/auth/ldap", {"type": "ldap"})
        await self.configure()

    async def configure(self, **changes: str) -> None:
        await self.node.ask("update", "auth/ldap/config", self.config | changes)

    async def login(self, name: str, password: str = PASSWORD, **more: Any) -> dict[str, Any]:
        return await self.node.auth(f"auth/ldap/login/{name}", {"password": password}, token="", **more)

    async def entity(self, alias: str, **data: Any) -> str:
        """Create the entity that 0.2.0 created for a typed name."""
        accessor = (await self.node.ask("read", "sys/auth"))["ldap/"]["accessor"]
        id_ = str((await self.node.ask("update", "identity/entity", data))["id"])
        await self.node.ask(
            "update", "identity/entity-alias", {"name": alias, "mount_accessor": accessor, "canonical_id": id_}
        )
        return id_

    async def code(self, method: str, entity_id: str) -> str:
        """Enroll an entity, and return its current code."""
        request = {"method_id": method, "entity_id": entity_id}
        data = from_url((await self.node.ask("update", "identity/mfa/method/totp/admin-generate", request))["url"])
        key = Key(
            secret=secret_of(data["key"], "url"),
            issuer="",
            account_name="",
            algorithm="SHA1",
            digits=6,
            period_s=30,
            skew=1,
        )
        return key.code(int(self.node.time) // 30)


@pytest.fixture
def manager(directory: Slapd) -> Iterator[ldap3.Connection]:
    connection = ldap3.Connection(directory.plain, MANAGER, PASSWORDS["manager"], auto_bind=True, raise_exceptions=True)
    yield connection
    connection.unbind()


@pytest.fixture
def rig(directory: Slapd, manager: ldap3.Connection) -> Rig:
    return Rig(directory, manager)


async def test_all_usernames_of_account_resolve_to_same_entity_groups_and_user_entry(rig: Rig) -> None:
    await rig.start()
    rig.manager.add(f"cn=ops,{rig.base}", "device", {"description": "ada"})
    await rig.configure(groupdn=rig.base, groupfilter="(description={{.Username}})")
    await rig.node.ask("update", "auth/ldap/groups/ops", {"policies": "ops"})
    await rig.node.ask("update", "auth/ldap/users/ada", {"policies": "own"})
    by_mail, by_uid = await rig.login("ada@example.com"), await rig.login("ada")
    assert by_mail["entity_id"] == by_uid["entity_id"]
    assert by_mail["policies"] == by_uid["policies"] == ["default", "ops", "own"]
    await rig.node.auth("auth/token/renew-self", token=by_mail["client_token"])


async def test_lockout_counts_failed_logins_per_account(rig: Rig) -> None:
    await rig.start()
    for name in itertools.islice(itertools.cycle(("ada", "ada@example.com")), THRESHOLD):
        with pytest.raises(Unauthenticated):
            await rig.login(name, "wrong")
    for name in ("ada", "ada@example.com"):
        with pytest.raises(PermissionDenied, match="locked"):
            await rig.login(name)


@pytest.mark.parametrize(
    ("alias", "afterwards"),
    [("ada@example.com", "ada"), ("Ada", "Ada"), ("ADA", "ADA")],
    ids=["typed", "as-vault-spells-it", "another-case"],
)
async def test_an_existing_entity_is_adopted(rig: Rig, alias: str, afterwards: str) -> None:
    await rig.start()
    entity_id = await rig.entity(alias, policies="kept")
    auth = await rig.login("ada")
    assert (auth["entity_id"], auth["identity_policies"]) == (entity_id, ["kept"])
    aliases = (await rig.node.ask("read", f"identity/entity/id/{entity_id}"))["aliases"]
    assert [stored["name"] for stored in aliases] == [afterwards]


@pytest.mark.parametrize("disabled", ["ada", "ada@example.com"])
async def test_of_two_entities_the_disabled_one_wins_and_policies_are_not_merged(rig: Rig, disabled: str) -> None:
    await rig.start()
    ids = {
        "ada": await rig.entity("ada", policies="a"),
        "ada@example.com": await rig.entity("ada@example.com", policies="b"),
    }
    for name in ids:
        assert (await rig.login(name))["identity_policies"] == ["a"]
    await rig.node.ask("update", f"identity/entity/id/{ids[disabled]}", {"disabled": True})
    for name in ids:
        with pytest.raises(PermissionDenied, match="disabled"):
            await rig.login(name)


@pytest.mark.parametrize("target", ["identity_entity_ids", "identity_group_ids"])
async def test_the_mfa_requirement_and_factor_of_the_other_entity_apply(rig: Rig, target: str) -> None:
    await rig.start()
    used, other = await rig.entity("ada"), await rig.entity("ada@example.com")
    group = (await rig.node.ask("update", "identity/group", {"member_entity_ids": [other]}))["id"]
    settings = {"issuer": "Acme", "enable_self_enrollment": True}
    method = (await rig.node.ask("update", "identity/mfa/method/totp", settings))["method_id"]
    enforcement = {"mfa_method_ids": [method], target: [other if target == "identity_entity_ids" else group]}
    await rig.node.ask("update", "identity/mfa/login-enforcement/one", enforcement)
    code = await rig.code(method, other)
    for name in ("ada", "ada@example.com"):
        waiting = await rig.login(name)
        assert not waiting["client_token"]
    request = {"mfa_request_id": waiting["mfa_requirement"]["mfa_request_id"]}
    with pytest.raises(PermissionDenied, match="already enrolled"):
        await rig.node.ask(
            "update", "identity/mfa/method/totp/self-enroll", request | {"mfa_method_id": method}, token=""
        )
    await rig.code(method, used)  # does not replace the factor of the entity that the enforcement names
    auth = await rig.node.auth("sys/mfa/validate", request | {"mfa_payload": {method: [code]}}, token="")
    assert auth["entity_id"] == used


@pytest.mark.parametrize("name", ["ada", "eve@example.com"])
async def test_an_editable_attribute_does_not_lead_to_another_persons_entity(rig: Rig, name: str) -> None:
    await rig.start()
    ada = await rig.entity("ada")
    rig.add_person("eve", "eve@example.com")
    rig.change("eve", "mail", "eve@example.com", "ada")
    await rig.configure(userfilter="(mail={{.Username}})")
    assert (await rig.login(name))["entity_id"] != ada


@pytest.mark.parametrize("attribute", ["cn", "title"], ids=["shared", "missing"])
async def test_a_login_without_a_unique_canonical_name_is_rejected(rig: Rig, attribute: str) -> None:
    await rig.start()
    rig.add_person("eve", "eve@example.com")
    await rig.configure(userattr=attribute)
    with pytest.raises(Unauthenticated):
        await rig.login("eve@example.com")


@pytest.mark.parametrize("change", ["password removed", "name reassigned"])
async def test_a_renewal_checks_the_account_again(rig: Rig, change: str) -> None:
    await rig.start()
    await rig.configure(binddn=MANAGER, bindpass=PASSWORDS["manager"])  # who may search userPassword
    token = (await rig.login("ada@example.com"))["client_token"]
    await rig.node.auth("auth/token/renew-self", token=token)
    if change == "password removed":
        rig.change("Ada", "userPassword")
    else:
        rig.change("Ada", "mail")
        rig.add_person("eve", "ada@example.com")
    with pytest.raises(FailedPrecondition, match="log in again"):
        await rig.node.auth("auth/token/renew-self", token=token)


async def test_kerberos_principals_of_one_entry_are_one_entity(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    await rig.start()
    rig.change("Ada", "mail", "lovelace")
    await rig.node.ask("update", "sys/auth/kerberos", {"type": "kerberos"})
    await rig.node.ask(
        "update", "auth/kerberos/config", {"keytab": KEYTAB, "service_account": "HTTP/vault.example.com"}
    )
    await rig.node.ask("update", "auth/kerberos/config/ldap", rig.config)
    tickets = iter([TicketVerification(f"{name}@EXAMPLE.COM", name) for name in ("lovelace", "ada")])
    monkeypatch.setattr(kerberos, "verify_ticket", lambda *_: next(tickets))
    first, second = [
        await rig.node.auth("auth/kerberos/login", {"authorization": "Negotiate eA=="}, token="") for _ in range(2)
    ]
    assert first["entity_id"] == second["entity_id"]


async def test_alias_name_is_lowercase_vault_alias_name(rig: Rig) -> None:
    await rig.start()
    with vault_server() as vault:
        vault.client.sys.enable_auth_method("ldap")
        for attribute in ("uid", "mail", "cn"):
            vault.client.write_data("auth/ldap/config", data=rig.config | {"userattr": attribute})
            await rig.configure(userattr=attribute)
            theirs = vault.client.auth.ldap.login("ada@example.com", PASSWORD, use_token=False)["auth"]
            ours = await rig.login("ada@example.com")
            [their_alias] = vault.client.read(f"identity/entity/id/{theirs['entity_id']}")["data"]["aliases"]
            [our_alias] = (await rig.node.ask("read", f"identity/entity/id/{ours['entity_id']}"))["aliases"]
            assert (our_alias["name"], ours["metadata"]) == (their_alias["name"].lower(), theirs["metadata"])


async def test_a_login_fails_if_the_server_truncates_the_group_search(tmp_path: Path) -> None:
    with slapd(tmp_path, "sizelimit 2") as server:
        manager = ldap3.Connection(server.plain, MANAGER, PASSWORDS["manager"], auto_bind=True, raise_exceptions=True)
        try:
            rig = Rig(server, manager)
            await rig.start()
            await rig.configure(groupdn=rig.base)
            for name in ("first", "second", "third"):
                await rig.login("ada")
                manager.add(f"cn={name},{rig.base}", "groupOfNames", {"member": f"uid=Ada,{rig.base}"})
            with pytest.raises(FailedPrecondition, match="only some of the user's groups"):
                await rig.login("ada")
        finally:
            manager.unbind()


async def test_a_user_can_log_in_with_more_groups_than_active_directory_allows(rig: Rig) -> None:
    """A mixed-case DN gives four names. A precondition for each would exceed the size limit of a write."""
    await rig.start()
    rig.change("Ada", "seeAlso", *(f"CN=Team-{number},OU=Security Groups,{rig.base}" for number in range(2000)))
    await rig.configure(groupdn=rig.base, groupfilter="(uid={{.Username}})", groupattr="seeAlso")
    await rig.node.ask("update", "auth/ldap/groups/team-999", {"policies": "mapped"})
    accessor = (await rig.node.ask("read", "sys/auth"))["ldap/"]["accessor"]
    group = await rig.node.ask("update", "identity/group", {"name": "last", "type": "external", "policies": "aliased"})
    alias = {"name": "team-999", "mount_accessor": accessor, "canonical_id": group["id"]}
    await rig.node.ask("update", "identity/group-alias", alias)
    auth = await rig.login("ada")
    assert auth["policies"] == ["aliased", "default", "mapped"]
    await rig.node.auth("auth/token/renew-self", token=auth["client_token"])
