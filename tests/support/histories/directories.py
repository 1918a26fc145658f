"""OpenLDAP and Active Directory with the same users and groups, and the ways to configure a login at each."""

import abc
import contextlib
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import ldap3
from ldap3.utils.dn import escape_rdn
from support.servers import samba, slapd

USERS = ("ada", "Bob")
GROUPS = ("dev", "Ops", "Sales, EMEA", "Büro")
PARENT_GROUP = "staff"
"""Its only member is the first group."""
PASSWORD = samba.PASSWORD
DOMAIN = samba.DOMAIN


class Directory(abc.ABC):
    """Administers a server. endpoint and account: parameters of an LDAP auth method."""

    name_attribute: str
    user_searches: Sequence[dict[str, Any]]
    group_searches: Sequence[dict[str, Any]]

    def __init__(self, url: str, certificate: str, base: str, binddn: str, bindpass: str) -> None:
        self._base = f"ou=histories,{base}"
        self.endpoint = {"url": url, "certificate": certificate, "userdn": self._base, "groupdn": self._base}
        self.account = {"binddn": binddn, "bindpass": bindpass}
        server = ldap3.Server(url, get_info=ldap3.NONE)
        self._admin = ldap3.Connection(server, binddn, bindpass, auto_bind=True, raise_exceptions=True)
        self._admin.add(self._base, "organizationalUnit")
        for user in USERS:
            self._add_user(user)
        for group in (*GROUPS, PARENT_GROUP):
            self._add_group(group)
        self._replace(self._group_dn(PARENT_GROUP), member=[self._group_dn(GROUPS[0])])

    def close(self) -> None:
        self._admin.unbind()

    @abc.abstractmethod
    def set_members(self, group: str, users: Sequence[str]) -> None: ...

    @abc.abstractmethod
    def set_enabled(self, user: str, *, enabled: bool) -> None: ...

    @abc.abstractmethod
    def _add_user(self, user: str) -> None: ...

    @abc.abstractmethod
    def _add_group(self, group: str) -> None: ...

    def _group_dn(self, group: str) -> str:
        return f"cn={escape_rdn(group)},{self._base}"

    def _replace(self, dn: str, **attributes: Sequence[str]) -> None:
        self._admin.modify(dn, {name: [(ldap3.MODIFY_REPLACE, values)] for name, values in attributes.items()})


class OpenLdap(Directory):
    """An unpaged search returns at most three entries. The first group refers to its parent with seeAlso."""

    name_attribute = "uid"
    user_searches = (
        {},
        {},
        {"userfilter": "(|(uid={{.Username}})(mail={{.Username}}))"},
        {"binddn": "", "bindpass": ""},
        {"binddn": "", "bindpass": "", "discoverdn": True},
        {"anonymous_group_search": True},
    )
    group_searches = (
        {},
        {"groupfilter": "(memberUid={{.Username}})"},
        {"groupfilter": "(member={{.UserDN}})", "groupattr": "memberOf"},
        {"groupfilter": "(member={{.UserDN}})", "groupattr": "seeAlso"},
    )

    def set_members(self, group: str, users: Sequence[str]) -> None:
        self._replace(self._group_dn(group), member=[self._base, *map(self._user_dn, users)], memberUid=users)

    def set_enabled(self, user: str, *, enabled: bool) -> None:
        self._replace(self._user_dn(user), userPassword=[PASSWORD] if enabled else [])

    def _add_user(self, user: str) -> None:
        attributes = {"cn": f"{user} Smith", "sn": "Smith", "mail": f"{user}@{DOMAIN}"}
        self._admin.add(self._user_dn(user), "inetOrgPerson", attributes)

    def _add_group(self, group: str) -> None:
        parent = {"seeAlso": self._group_dn(PARENT_GROUP)} if group == GROUPS[0] else {}
        self._admin.add(self._group_dn(group), ["groupOfNames", "extensibleObject"], {"member": self._base, **parent})

    def _user_dn(self, user: str) -> str:
        return f"uid={user},{self._base}"


class ActiveDirectory(Directory):
    name_attribute = "sAMAccountName"
    user_searches = (
        {},
        {"upndomain": DOMAIN},
        {"upndomain": DOMAIN, "userattr": "userPrincipalName"},
        {"upndomain": DOMAIN, "enable_samaccountname_login": True},
        {"upndomain": DOMAIN, "binddn": "", "bindpass": ""},
        {"upndomain": DOMAIN, "binddn": "", "bindpass": "", "userfilter": "(sAMAccountName={{.Username}})"},
    )
    group_searches = (
        {},
        {"use_token_groups": True},
        {"groupfilter": "(&(objectClass=group)(member:1.2.840.113556.1.4.1941:={{.UserDN}}))"},
        {"groupfilter": "(&(objectClass=user)(sAMAccountName={{.Username}}))", "groupattr": "memberOf"},
        {"groupfilter": "(member={{.UserDN}})", "groupattr": "memberOf"},
    )

    def set_members(self, group: str, users: Sequence[str]) -> None:
        self._replace(self._group_dn(group), member=[*map(self._user_dn, users)])

    def set_enabled(self, user: str, *, enabled: bool) -> None:
        self._replace(self._user_dn(user), userAccountControl=["512" if enabled else "514"])

    def _add_user(self, user: str) -> None:
        password = f'"{PASSWORD}"'.encode("utf-16-le")
        attributes = {"sAMAccountName": user, "userPrincipalName": f"{user}@{DOMAIN}", "unicodePwd": password}
        self._admin.add(self._user_dn(user), "user", attributes)

    def _add_group(self, group: str) -> None:
        self._admin.add(self._group_dn(group), "group")

    def _user_dn(self, user: str) -> str:
        return f"cn={user} Smith,{self._base}"


@contextlib.contextmanager
def start_openldap(folder: Path) -> Iterator[Directory]:
    settings = f"include {slapd.SCHEMA}/nis.schema\nsizelimit size.soft=3 size.hard=3 size.prtotal=unlimited"
    with slapd.slapd(folder, settings, access="read") as server:
        directory = OpenLdap(server.secure, server.certificate, slapd.BASE, slapd.MANAGER, slapd.PASSWORDS["manager"])
        with contextlib.closing(directory):
            yield directory


@contextlib.contextmanager
def start_active_directory(folder: Path) -> Iterator[Directory]:
    with samba.samba(folder) as server:
        base = samba.USERS.partition(",")[2]
        directory = ActiveDirectory(server.url, server.certificate, base, f"CN=Administrator,{samba.USERS}", PASSWORD)
        with contextlib.closing(directory):
            yield directory
