"""The LDAP secrets engine and auth method with Samba as an Active Directory domain controller."""

import itertools
from collections.abc import Iterator
from typing import Any

import ldap3
import pytest
from support.node.core_node import CoreNode
from support.node.engines import mounted_node
from support.node.leases import count_lease_records
from support.servers.samba import DOMAIN, PASSWORD, USERS, Samba, samba
from support.servers.vault_server import vault_server
from support.vault.login_pair import LoginPair

from holdfast.auth.common import ldap_groups
from holdfast.auth.ldap import LdapMethod
from holdfast.engines.ldap import LdapEngine
from holdfast.proto.errors import FailedPrecondition, PermissionDenied, Unauthenticated

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]


class Domain:
    """Administers the domain, and creates objects with unique names."""

    def __init__(self, server: Samba) -> None:
        self._server, self._numbers = ldap3.Server(server.url, get_info=ldap3.NONE), itertools.count()
        administrator = f"Administrator@{DOMAIN}"
        self.admin = ldap3.Connection(self._server, administrator, PASSWORD, auto_bind=True, raise_exceptions=True)
        self.config = {
            "url": server.url, "certificate": server.certificate, "binddn": administrator, "bindpass": PASSWORD,
            "userdn": USERS,
        }  # fmt: skip

    def add_user(self, *groups: str) -> str:
        """Create a user with the sAMAccountName NAME and the principal name NAME.upn@DOMAIN. Return NAME."""
        name = f"user{next(self._numbers)}"
        attributes = {
            "sAMAccountName": name, "userPrincipalName": f"{name}.upn@{DOMAIN}", "userAccountControl": "512",
            "unicodePwd": f'"{PASSWORD}"'.encode("utf-16-le"),
        }  # fmt: skip
        self.admin.add(dn_of(name), "user", attributes)
        for group in groups:
            self.change(group, ldap3.MODIFY_ADD, "member", dn_of(name))
        return name

    def add_group(self, *members: str) -> str:
        name = f"group{next(self._numbers)}"
        self.admin.add(dn_of(name), "group", {"member": [dn_of(member) for member in members]} if members else None)
        return name

    def change(self, name: str, operation: str, attribute: str, value: str) -> None:
        self.admin.modify(dn_of(name), {attribute: [(operation, [value])]})

    def binds(self, name: str, password: str) -> bool:
        connection = ldap3.Connection(self._server, dn_of(name), password)
        try:
            return bool(connection.bind())
        finally:
            connection.unbind()

    async def engine(self, **settings: str) -> CoreNode:
        return await mounted_node(LdapEngine(), {"config": {**self.config, "schema": "ad", **settings}})

    async def method(self, **settings: Any) -> CoreNode:
        node = await CoreNode(methods=[LdapMethod()]).bootstrap()
        await node.ask("update", "sys/auth/ldap", {"type": "ldap"})
        await node.ask("update", "auth/ldap/config", {**self.config, "userattr": "sAMAccountName", **settings})
        return node


@pytest.fixture(scope="module")
def domain(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Domain]:
    with samba(tmp_path_factory.mktemp("samba")) as server:
        domain = Domain(server)
        yield domain
        domain.admin.unbind()


def dn_of(name: str) -> str:
    return f"CN={name},{USERS}"


async def login(node: CoreNode, name: str) -> dict[str, Any]:
    return await node.auth(f"auth/ldap/login/{name}", {"password": PASSWORD}, token="")


async def test_a_later_user_of_a_name_inherits_neither_entity_nor_token(domain: Domain) -> None:
    node, name = await domain.method(), domain.add_user()
    former = await login(node, name)
    assert (await login(node, name))["entity_id"] == former["entity_id"]
    domain.admin.delete(dn_of(name))
    domain.change(domain.add_user(), ldap3.MODIFY_REPLACE, "sAMAccountName", name)
    with pytest.raises(FailedPrecondition):
        await node.auth("auth/token/renew-self", token=former["client_token"])
    assert (await login(node, name))["entity_id"] != former["entity_id"]


async def test_an_account_that_has_already_left_its_group_is_revoked(domain: Domain) -> None:
    rig, group, entry = await domain.engine(), domain.add_group(), dn_of("{{.Username}}")
    membership = f"dn: {dn_of(group)}\nchangetype: modify\nadd: member\nmember: {entry}\n-\n"
    account = (
        f"dn: {entry}\nobjectClass: user\nsAMAccountName: {{{{.Username}}}}\nuserAccountControl: 512\n"
        'unicodePwd:: {{ printf "%q" .Password | utf16le | base64 }}\n'
    )
    role = {
        "username_template": "v{{random 15}}",
        "creation_ldif": f"{account}\n{membership}",
        "deletion_ldif": f"{membership.replace('add:', 'delete:')}\ndn: {entry}\nchangetype: delete\n",
    }
    await rig.ask("update", "ldap/role/web", role)
    lease = await rig.respond("read", "ldap/creds/web")
    name, password = lease.data["username"], lease.data["password"]
    assert domain.binds(name, password)
    domain.change(group, ldap3.MODIFY_DELETE, "member", dn_of(name))
    await rig.ask("update", "sys/leases/revoke", {"lease_id": lease.lease_id, "sync": True})
    assert not domain.binds(name, password)
    assert await count_lease_records(rig) == 0


@pytest.mark.parametrize("binddn", ["{}", "{}.upn", f"{{}}.upn@{DOMAIN}", "EXAMPLE\\{}", dn_of("{}")])
async def test_the_engine_binds_and_rotates_with_every_form_of_its_name(domain: Domain, binddn: str) -> None:
    own, managed = domain.add_user("Domain Admins"), domain.add_user()
    rig = await domain.engine(binddn=binddn.format(own), upndomain=DOMAIN, userattr="sAMAccountName")
    await rig.ask("update", "ldap/rotate-root")
    assert not domain.binds(own, PASSWORD)
    await rig.ask("update", "ldap/static-role/app", {"username": managed, "rotation_period": "1h"})
    assert domain.binds(managed, (await rig.ask("read", "ldap/static-cred/app"))["password"])


async def test_a_library_finds_accounts_by_principal_name(domain: Domain) -> None:
    rig, name = await domain.engine(upndomain=DOMAIN), domain.add_user()
    with pytest.raises(FailedPrecondition, match="one account"):
        await rig.ask("update", "ldap/library/team", {"service_account_names": f"{name}.upn,{name}.upn@{DOMAIN}"})
    await rig.ask("update", "ldap/library/team", {"service_account_names": f"{name}.upn"})
    assert not domain.binds(name, PASSWORD)
    assert domain.binds(name, (await rig.ask("update", "ldap/library/team/check-out"))["password"])


@pytest.mark.parametrize(
    ("settings", "policies"),
    [
        ({"use_token_groups": True}, ["default", "inner", "outer", "primary"]),
        ({"groupfilter": "(member:1.2.840.113556.1.4.1941:={{.UserDN}})"}, ["default", "inner", "outer"]),
        ({"groupfilter": "(sAMAccountName={{.Username}})", "groupattr": "memberOf"}, ["default", "inner"]),
    ],
)
async def test_group_mappings_grant_policies(domain: Domain, settings: dict[str, Any], policies: list[str]) -> None:
    node, inner = await domain.method(groupdn=USERS, **settings), domain.add_group()
    for group, policy in ((inner, "inner"), (domain.add_group(inner), "outer"), ("Domain Users", "primary")):
        await node.ask("update", f"auth/ldap/groups/{group}", {"policies": policy})
    name = domain.add_user(inner)
    auth = await login(node, name)
    assert auth["policies"] == policies
    await node.auth("auth/token/renew-self", token=auth["client_token"])
    domain.change(inner, ldap3.MODIFY_DELETE, "member", dn_of(name))
    with pytest.raises(FailedPrecondition):
        await node.auth("auth/token/renew-self", token=auth["client_token"])


@pytest.mark.parametrize(("attribute", "value"), [("userAccountControl", "514"), ("accountExpires", str(12 * 10**16))])
async def test_a_disabled_or_expired_account_does_not_renew(domain: Domain, attribute: str, value: str) -> None:
    node, name = await domain.method(token_period="1h"), domain.add_user()
    token = (await login(node, name))["client_token"]
    await node.auth("auth/token/renew-self", token=token)
    domain.change(name, ldap3.MODIFY_REPLACE, attribute, value)
    with pytest.raises(FailedPrecondition):
        await node.auth("auth/token/renew-self", token=token)


@pytest.mark.parametrize(
    ("settings", "alias"),
    [
        ({"userfilter": f"(|(sAMAccountName={{{{.Username}}}})(userPrincipalName={{{{.Username}}}}@{DOMAIN}))"}, "{}"),
        ({"upndomain": DOMAIN, "binddn": "", "bindpass": ""}, "{}"),
        ({"upndomain": DOMAIN, "binddn": "", "bindpass": "", "userattr": "cn"}, "{}.upn"),
        ({"upndomain": DOMAIN, "enable_samaccountname_login": True, "userattr": "cn"}, "{}.upn"),
    ],
)
async def test_both_names_of_an_account_are_one_entity(domain: Domain, settings: dict[str, Any], alias: str) -> None:
    node, name = await domain.method(**settings), domain.add_user()
    entity = f"identity/entity/id/{(await login(node, name.upper()))['entity_id']}"
    assert [entry["name"] for entry in (await node.ask("read", entity))["aliases"]] == [alias.format(name)]
    assert entity.endswith((await login(node, f"{name}.upn"))["entity_id"])
    await node.ask("update", entity, {"disabled": True})
    with pytest.raises((PermissionDenied, Unauthenticated)):
        await login(node, f"{name}.upn")


_BY_ACCOUNT_NAME = "(sAMAccountName={{.Username}})"
_BINDS_BY_UPN = {"binddn": "", "bindpass": "", "upndomain": DOMAIN}


async def test_a_login_that_works_in_vault_has_the_same_groups(domain: Domain) -> None:
    inner = domain.add_group()
    groups = (inner, domain.add_group(inner), domain.add_group())
    user = domain.add_user(inner, groups[2])
    same = domain.add_user(inner, groups[2])
    domain.change(same, ldap3.MODIFY_REPLACE, "userPrincipalName", f"{same}@{DOMAIN}")
    binds = (_BINDS_BY_UPN, {"upndomain": DOMAIN}, {"upndomain": DOMAIN, "enable_samaccountname_login": True}, {})
    filters = ("", _BY_ACCOUNT_NAME, "(&(objectClass=user)({{.UserAttr}}={{.Username}}))")
    attributes = itertools.cycle(("cn", "memberOf"))
    node = await CoreNode(methods=[LdapMethod()]).bootstrap()
    compared = 0
    with vault_server() as vault:
        for bind, user_filter in itertools.product(binds, filters):
            settings = {**bind, "userfilter": user_filter, "groupdn": USERS, "groupattr": next(attributes)}
            pair = await LoginPair(node, vault).enable("ldap", **domain.config | settings, max_page_size=1)
            for group in groups:
                await pair.write(f"groups/{group}", policies=group)
            for name in (user, f"{user}.upn", same):
                ours, theirs = await pair.policies(f"login/{name}", password=PASSWORD)
                assert theirs in (None, ours), (settings, name)
                compared += theirs is not None
    assert compared >= 20


@pytest.mark.parametrize("test", [_BY_ACCOUNT_NAME, "({{.UserAttr}}={{.Username}})"])
async def test_userfilter_restricts_logins_without_a_search_account(domain: Domain, test: str) -> None:
    group = domain.add_group()
    node = await domain.method(**_BINDS_BY_UPN, userfilter=f"(&{test}(memberOf={dn_of(group)}))")
    await login(node, f"{domain.add_user(group)}.upn")
    with pytest.raises(Unauthenticated):
        await login(node, f"{domain.add_user()}.upn")


@pytest.mark.parametrize("user_filter", ["", _BY_ACCOUNT_NAME])
async def test_a_principal_name_does_not_log_in_as_the_owner_of_that_account_name(
    domain: Domain, user_filter: str
) -> None:
    owner = domain.add_user()
    other = domain.add_user()
    domain.change(other, ldap3.MODIFY_REPLACE, "userPrincipalName", f"shared-{owner}@other.test")
    domain.change(owner, ldap3.MODIFY_REPLACE, "sAMAccountName", f"shared-{owner}")
    for base in (USERS, dn_of(owner)):
        node = await domain.method(**_BINDS_BY_UPN | {"upndomain": "other.test"}, userfilter=user_filter, userdn=base)
        await node.ask("update", "auth/ldap/config", {"groupdn": USERS})
        await node.ask("update", f"auth/ldap/groups/{domain.add_group(owner)}", {"policies": "owner"})
        if base == USERS:
            assert (await login(node, f"shared-{owner}"))["policies"] == ["default"]
        else:
            with pytest.raises(Unauthenticated):
                await login(node, f"shared-{owner}")


def limit_ranges(monkeypatch: pytest.MonkeyPatch, size: int, *, skipped: int = 0) -> None:
    """Make Samba return memberOf in ranges, which Windows does on its own. skipped: the gap between ranges."""
    search = ldap3.Connection.search

    def search_range(connection: ldap3.Connection, *args: Any, attributes: list[str], **options: Any) -> Any:
        name, _, bounds = attributes[0].partition(";range=")
        if name.lower() == "memberof":
            start = int(bounds.removesuffix("-*")) + skipped if bounds else 0
            attributes = [f"{name};range={start}-{start + size - 1}"]
            if not bounds:  # ldap3 can add empty attributes only if the request is unchanged
                with monkeypatch.context() as patch:
                    patch.setattr(connection, "empty_attributes", False)
                    return search(connection, *args, attributes=attributes, **options)
        return search(connection, *args, attributes=attributes, **options)

    monkeypatch.setattr(ldap3.Connection, "search", search_range)


@pytest.mark.parametrize(("size", "attribute"), [(1, "memberOf"), (2, "memberof"), (3, "memberOf")])
async def test_all_ranges_of_member_of_are_read(
    domain: Domain, monkeypatch: pytest.MonkeyPatch, size: int, attribute: str
) -> None:
    groups = sorted(domain.add_group() for _ in range(3))
    node = await domain.method(groupdn=USERS, groupfilter=_BY_ACCOUNT_NAME, groupattr=attribute)
    for group in groups:
        await node.ask("update", f"auth/ldap/groups/{group}", {"policies": group})
    limit_ranges(monkeypatch, size)
    auth = await login(node, domain.add_user(*groups))
    assert auth["policies"] == ["default", *groups]
    await node.auth("auth/token/renew-self", token=auth["client_token"])


@pytest.mark.parametrize(("skipped", "groups_max"), [(1, 3), (0, 2)], ids=["gap", "too-many"])
async def test_incomplete_ranges_of_member_of_fail_the_login(
    domain: Domain, monkeypatch: pytest.MonkeyPatch, skipped: int, groups_max: int
) -> None:
    user = domain.add_user(*(domain.add_group() for _ in range(3)))
    node = await domain.method(groupdn=USERS, groupfilter=_BY_ACCOUNT_NAME, groupattr="memberOf")
    limit_ranges(monkeypatch, 1, skipped=skipped)
    monkeypatch.setattr(ldap_groups, "GROUPS_MAX", groups_max)
    with pytest.raises(FailedPrecondition, match="only some"):
        await login(node, user)
