"""A directory gives a name to another person, or changes its IDs. With a real directory server."""

import itertools
from collections.abc import Iterator
from datetime import datetime
from typing import Any

import ldap3
import pytest
from support.node.core_node import CoreNode
from support.node.feature_levels import set_level
from support.samples.engines import KEYTAB
from support.servers.slapd import BASE, MANAGER, PASSWORDS, SEARCHER, Slapd, slapd

from holdfast.auth import kerberos
from holdfast.auth.common import ldap_ids
from holdfast.auth.kerberos import KerberosMethod, TicketVerification
from holdfast.auth.ldap import LdapMethod
from holdfast.proto.errors import FailedPrecondition, PermissionDenied
from holdfast.storage.feature_level import FeatureLevel

PASSWORD = "correct horse"
_WITHOUT_IDS = {"binddn": f"uid=bob,ou=people,{BASE}", "bindpass": PASSWORDS["bob"]}
_HIDE_IDS = f'access to attrs=entryUUID by dn.exact="{_WITHOUT_IDS["binddn"]}" none by * break'
_numbers = itertools.count()

both_methods = pytest.mark.parametrize("method", ["ldap", "kerberos"])


class Rig:
    """A node, and a directory subtree of its own with the users ada and colleague."""

    def __init__(self, directory: Slapd, manager: ldap3.Connection) -> None:
        self.manager, self.base = manager, f"ou=case{next(_numbers)},{BASE}"
        self.node = CoreNode(methods=[LdapMethod(), KerberosMethod()])
        self.method = "ldap"
        self._config = {
            "url": directory.plain, "binddn": SEARCHER, "bindpass": PASSWORDS["searcher"], "userattr": "uid",
            "userdn": self.base,
        }  # fmt: skip
        manager.add(self.base, "organizationalUnit")
        self.add("colleague", "ada")

    def dn(self, name: str) -> str:
        return f"uid={name},{self.base}"

    def add(self, *names: str) -> None:
        for name in names:
            self.manager.add(self.dn(name), "inetOrgPerson", {"cn": name, "sn": name, "userPassword": PASSWORD})

    def delete(self, *names: str) -> None:
        for name in names:
            self.manager.delete(self.dn(name))

    def reuse_name(self) -> None:
        self.delete("ada")
        self.add("ada")

    def import_again(self) -> None:
        self.delete("ada", "colleague")
        self.manager.delete(self.base)
        self.manager.add(self.base, "organizationalUnit")
        self.add("colleague", "ada")

    async def start(self, method: str = "ldap", *, clock_offset_s: int = 0, **config: str) -> None:
        """The node's clock stands at the creation of ada's entry, plus the offset."""
        self.manager.search(self.dn("ada"), "(objectClass=*)", ldap3.BASE, attributes=["createTimestamp"])
        created = self.manager.response[0]["raw_attributes"]["createTimestamp"][0].decode()
        self.node.time = datetime.strptime(created, "%Y%m%d%H%M%S%z").timestamp() + clock_offset_s
        self.method = method
        await self.node.bootstrap()
        await self.node.ask("update", f"sys/auth/{method}", {"type": method})
        if method == "kerberos":
            service = {"keytab": KEYTAB, "service_account": "HTTP/vault.example.com"}
            await self.node.ask("update", "auth/kerberos/config", service)
        await self.configure(**config)

    async def configure(self, **changes: str) -> None:
        path = "auth/ldap/config" if self.method == "ldap" else "auth/kerberos/config/ldap"
        await self.node.ask("update", path, self._config | changes)

    async def log_in(self, name: str = "ada") -> dict[str, Any]:
        if self.method == "kerberos":
            return await self.node.auth("auth/kerberos/login", {"authorization": "Negotiate eA=="}, token="")
        return await self.node.auth(f"auth/ldap/login/{name}", {"password": PASSWORD}, token="")

    async def entity_id(self) -> str:
        return (await self.log_in())["entity_id"]

    async def renew(self, auth: dict[str, Any]) -> None:
        await self.node.auth("auth/token/renew-self", token=auth["client_token"])

    async def remove_ada(self) -> str:
        entity_id = await self.entity_id()
        await self.node.ask("update", "sys/person-removal/start", {"person": entity_id})
        return entity_id

    async def expect_removed(self, name: str = "ada") -> None:
        with pytest.raises(PermissionDenied, match="has been removed"):
            await self.log_in(name)


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Slapd]:
    folder = tmp_path_factory.mktemp("slapd")
    with slapd(folder, access="read", first_rules=_HIDE_IDS) as server:
        yield server


@pytest.fixture
def rig(directory: Slapd, monkeypatch: pytest.MonkeyPatch) -> Iterator[Rig]:
    monkeypatch.setattr(
        kerberos, "verify_ticket", lambda *_: TicketVerification("ada@EXAMPLE.COM", str(next(_numbers)))
    )
    manager = ldap3.Connection(directory.plain, MANAGER, PASSWORDS["manager"], auto_bind=True, raise_exceptions=True)
    yield Rig(directory, manager)
    manager.unbind()


@both_methods
async def test_newcomer_inherits_neither_entity_nor_token(rig: Rig, method: str) -> None:
    await rig.start(method)
    former = await rig.log_in()
    await rig.renew(former)
    assert await rig.entity_id() == former["entity_id"]
    rig.reuse_name()
    with pytest.raises(FailedPrecondition):
        await rig.renew(former)
    newcomer = await rig.log_in()
    await rig.renew(newcomer)
    assert await rig.entity_id() == newcomer["entity_id"] != former["entity_id"]


async def test_login_without_a_search_account_tells_a_newcomer(rig: Rig) -> None:
    await rig.start(binddn="", bindpass="")
    former = await rig.log_in()
    rig.reuse_name()
    assert await rig.entity_id() != former["entity_id"]
    with pytest.raises(FailedPrecondition):
        await rig.renew(former)


async def test_alias_that_an_operator_wrote_links_the_newcomer(rig: Rig) -> None:
    await rig.start()
    entity_id = await rig.entity_id()
    (alias,) = (await rig.node.ask("read", f"identity/entity/id/{entity_id}"))["aliases"]
    await rig.node.ask("update", f"identity/entity-alias/id/{alias['id']}", {"canonical_id": entity_id})
    rig.reuse_name()
    assert await rig.entity_id() == entity_id


async def test_alias_and_token_without_an_id_bind_to_todays_account(rig: Rig) -> None:
    await rig.start(clock_offset_s=3600, **_WITHOUT_IDS)
    former = await rig.log_in()
    await rig.configure()
    await rig.renew(former)
    assert await rig.entity_id() == former["entity_id"]
    rig.reuse_name()
    with pytest.raises(FailedPrecondition):
        await rig.renew(former)
    assert await rig.entity_id() != former["entity_id"]


async def test_token_without_an_id_does_not_bind_to_a_newer_account(rig: Rig) -> None:
    await rig.start(clock_offset_s=-3600, **_WITHOUT_IDS)
    former = await rig.log_in()
    rig.reuse_name()
    await rig.configure()
    with pytest.raises(FailedPrecondition, match="created after the token"):
        await rig.renew(former)


async def test_name_decides_without_ids(rig: Rig) -> None:
    await rig.start(**_WITHOUT_IDS)
    former = await rig.log_in()
    rig.reuse_name()
    assert await rig.entity_id() == former["entity_id"]


async def test_alias_records_no_id_below_level_9(rig: Rig) -> None:
    await rig.start()
    await set_level(rig.node, FeatureLevel.V0_9)
    former = await rig.entity_id()
    await set_level(rig.node, FeatureLevel.V0_10)
    rig.reuse_name()
    assert await rig.entity_id() == former


async def test_people_keep_their_entities_when_the_directory_is_imported_again(rig: Rig) -> None:
    await rig.start()
    entity_id = await rig.entity_id()
    rig.import_again()
    assert await rig.entity_id() == entity_id
    rig.reuse_name()
    assert await rig.entity_id() != entity_id


@both_methods
async def test_removal_admits_a_newcomer(rig: Rig, method: str) -> None:
    await rig.start(method)
    removed = await rig.remove_ada()
    await rig.expect_removed()
    rig.reuse_name()
    assert await rig.entity_id() == await rig.entity_id() != removed


async def test_removal_follows_a_renamed_entry_until_the_person_is_restored(rig: Rig) -> None:
    await rig.start()
    removed = await rig.remove_ada()
    rig.manager.modify_dn(rig.dn("ada"), "uid=lovelace")
    rig.add("ada")
    await rig.log_in()
    await rig.expect_removed("lovelace")
    await rig.node.ask("update", "sys/person-removal/restore", {"person": removed})
    await rig.log_in("lovelace")


@pytest.mark.parametrize("removes_first", [True, False])
async def test_removal_points_out_the_other_entity_of_a_renamed_entry(rig: Rig, removes_first: bool) -> None:
    await rig.start()
    await rig.log_in("colleague")
    first = await rig.entity_id()
    rig.manager.modify_dn(rig.dn("ada"), "uid=lovelace")
    second = (await rig.log_in("lovelace"))["entity_id"]
    removed, other = (first, second) if removes_first else (second, first)
    await rig.node.ask("update", "sys/person-removal/start", {"person": removed})
    preview = await rig.node.ask("update", "sys/person-removal/preview", {"person": removed})
    assert [one["id"] for one in preview["similar_entities"]] == [other]


@pytest.mark.parametrize(("before", "after"), [({}, _WITHOUT_IDS), (_WITHOUT_IDS, {})], ids=["hidden", "revealed"])
async def test_removal_outlasts_a_change_of_the_bind_user(rig: Rig, before: Any, after: Any) -> None:
    await rig.start(**before)
    await rig.remove_ada()
    await rig.configure(**after)
    await rig.expect_removed()


async def test_removal_outlasts_ids_of_another_form(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    await rig.start()
    await rig.remove_ada()
    monkeypatch.setattr(ldap_ids, "_ID_ATTRIBUTES", ("entrycsn",))
    await rig.expect_removed()


async def test_removal_outlasts_an_import_of_the_directory(rig: Rig) -> None:
    await rig.start()
    await rig.remove_ada()
    rig.import_again()
    await rig.expect_removed()


async def test_removal_outlasts_an_import_of_only_the_users(rig: Rig) -> None:
    await rig.start(clock_offset_s=-3600)
    await rig.remove_ada()
    rig.delete("ada", "colleague")
    rig.add("colleague", "ada")
    await rig.expect_removed()


async def test_removal_rejects_an_entry_that_was_recreated_before_it(rig: Rig) -> None:
    await rig.start(clock_offset_s=3600)
    entity_id = await rig.entity_id()
    rig.reuse_name()
    await rig.node.ask("update", "sys/person-removal/start", {"person": entity_id})
    await rig.expect_removed()
