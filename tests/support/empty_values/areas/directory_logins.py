"""The auth methods that ask a real LDAP, RADIUS or Kerberos server."""

import os
from base64 import b64encode
from unittest import mock

from support.empty_values.areas.common import APP_POLICY, TOKEN_LIMITS, Surroundings, at, logins
from support.empty_values.scenarios import Area, Scenario, login, mount, write
from support.servers import freeradius, kdc, slapd
from support.vault.openapi import Json

from holdfast.common.gssapi import token_for

_UNAUTHENTICATED_BINDS = "allow bind_anon_dn"
"""The directory then accepts an empty password, as Active Directory does."""


def _start_directory(surroundings: Surroundings) -> Json:
    """Return the configuration for a directory in which only ada passes the filter."""
    server = surroundings.stack.enter_context(slapd.slapd(surroundings.new_folder(), _UNAUTHENTICATED_BINDS))
    return {
        "url": server.plain,
        "binddn": slapd.SEARCHER,
        "bindpass": slapd.PASSWORDS["searcher"],
        "userdn": f"ou=people,{slapd.BASE}",
        "userattr": "uid",
        "userfilter": "(&({{.UserAttr}}={{.Username}})(sn=ada))",
        "groupdn": f"ou=groups,{slapd.BASE}",
        "groupfilter": "(&(member={{.UserDN}})(cn=dev))",
        "groupattr": "cn",
        "deny_null_bind": True,
    }


def ldap(surroundings: Surroundings) -> Area:
    config = write("auth/ldap$n/config", **_start_directory(surroundings), **TOKEN_LIMITS)
    unused_group = write("auth/ldap$n/groups/ops", policies=["ops"]).fixed()
    member = login("auth/ldap$n/login/ada", password=slapd.PASSWORDS["ada"]).fixed()
    denied_step = at(member, "auth/ldap$n/login/bob").denied("filtered out", password=slapd.PASSWORDS["bob"])
    guess = member.denied("another password", password="guessed")
    probes = logins(member, denied_step, member.denied("no password", password=""))
    configured = (mount("auth/ldap$n"), config.fixed(), unused_group)
    return Area(
        (APP_POLICY,),
        (
            Scenario((mount("auth/ldap$n"), config, unused_group), probes),
            Scenario(configured, (member.varied(), guess.varied())),
            Scenario((*configured, write("auth/ldap$n/groups/dev", policies=["dev"])), (member,)),
            Scenario((*configured, write("auth/ldap$n/users/ada", policies=["own"], groups=["dev"])), (member,)),
        ),
    )


def radius(surroundings: Surroundings) -> Area:
    port = surroundings.stack.enter_context(freeradius.freeradius(surroundings.new_folder()))
    server = {"host": "127.0.0.1", "port": port, "secret": freeradius.SECRET, "read_timeout": 1}
    config = write("auth/radius$n/config", **server, unregistered_user_policies="guest", **TOKEN_LIMITS)
    member = login("auth/radius$n/login/ada", password=freeradius.PASSWORD).fixed()
    guess = member.denied("another password", password="guessed")
    by_name = at(guess, "auth/radius$n/login").sending(username="ada")
    configured = (mount("auth/radius$n"), config.fixed())
    return Area(
        (APP_POLICY,),
        (
            Scenario((mount("auth/radius$n"), config), logins(member, guess)),
            Scenario(configured, (member.varied(), guess.varied(), by_name.varied())),
            Scenario((*configured, write("auth/radius$n/users/ada", policies=["own"])), (member,)),
        ),
    )


def kerberos(surroundings: Surroundings) -> Area:
    """Vault rejects the tickets of this client, so only the read-back is compared with it."""
    realm = surroundings.stack.enter_context(kdc.kerberos(surroundings.new_folder()))
    surroundings.stack.enter_context(mock.patch.dict(os.environ, realm.environment))
    realm.kinit()
    config = write("auth/kerberos$n/config", keytab=b64encode(realm.keytab).decode(), service_account=kdc.SERVICE)
    directory = write("auth/kerberos$n/config/ldap", **_start_directory(surroundings), **TOKEN_LIMITS)
    group = write("auth/kerberos$n/groups/dev", policies=["dev"])
    unused_group = write("auth/kerberos$n/groups/ops", policies=["ops"]).fixed()

    def present_ticket(_: object) -> str:
        return f"Negotiate {b64encode(token_for(kdc.SERVICE)).decode()}"

    member = login("auth/kerberos$n/login", authorization=present_ticket).fixed()
    denied_step = login(member.path).denied("no ticket", authorization="Negotiate YQ==")
    enable = mount("auth/kerberos$n")
    writes = (enable, config, directory, group, unused_group)
    return Area(
        (APP_POLICY,),
        (
            Scenario(writes, (member,), in_vault=False),
            Scenario((enable, config.sending(**TOKEN_LIMITS).only(*TOKEN_LIMITS)), (member,), in_vault=False),
            Scenario((enable, config.fixed()), (denied_step,), in_vault=False),
        ),
    )


AREAS = (ldap, radius, kerberos)
