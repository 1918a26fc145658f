"""LDAP, Kerberos, RADIUS and GitHub: the methods that map the users and groups of another system to policies.

A lost mapping could be the one with a policy that denies access. The configuration, without which nobody can log in,
is therefore sent only after all mappings.
"""

from collections.abc import Iterator, Mapping

from holdfast.client.migration.snapshot.errors import Unsupported
from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators.auth.common import (
    CONFIG,
    copy_token_parameters,
    drop_setting,
    prerequisite,
    translate_config,
)

GROUP_PREFIXES = {"ldap": "group/", "github": "struct/map/teams/"}
"""Where the methods with renewable tokens store the policies of groups."""

_MAPPING = "policy mapping"


def translate_ldap(scope: Scope) -> Iterator[Step]:
    """Yield the mappings and the configuration of an LDAP mount."""
    yield from _translate_ldap_mappings(scope, "config", {"group/": "groups/", "user/": "users/"})
    yield from translate_config(scope, _ldap_config)
    if scope.records.peek_field("config", "schema") not in (None, "", "openldap"):
        drop_setting(scope, "schema", "logins work without it, but config/rotate-root always sets userPassword")


def translate_kerberos(scope: Scope) -> Iterator[Step]:
    """Yield the mappings, the LDAP configuration and the keytab of a Kerberos mount."""
    yield from _translate_ldap_mappings(scope, "config/ldap", {"group/": "groups/"})
    yield from translate_config(scope, _ldap_config, "config/ldap")
    if "config/ldap" in scope.records:
        yield from translate_config(scope)
    elif "config" in scope.records:
        scope.records.ignore("config")
        scope.withhold(CONFIG, "config", "without config/ldap, Vault rejects every login, but Holdfast would not")


def translate_radius(scope: Scope) -> Iterator[Step]:
    """Yield the mappings and the configuration of a RADIUS mount."""
    yield from _translate_mappings(scope, "user/", "users/")
    yield from translate_config(scope, _radius_config)
    if "config" in scope.records:
        scope.note(CONFIG, "config", "the server must sign its responses: see require_message_authenticator")


def translate_github(scope: Scope) -> Iterator[Step]:
    """Yield the mappings and the configuration of a GitHub mount."""
    for kind in ("teams", "users"):
        yield from _translate_mappings(scope, f"struct/map/{kind}/", f"map/{kind}/")
    yield from translate_config(scope, _github_config)


def _translate_ldap_mappings(scope: Scope, record: str, paths: Mapping[str, str]) -> Iterator[Step]:
    """Yield the mappings under each storage prefix. record: the LDAP configuration."""
    case_sensitive = record in scope.records and scope.records.peek_field(record, "CaseSensitiveNames") is not False
    if case_sensitive:  # it must apply to the mappings, and without a URL nobody can log in yet
        with prerequisite(scope, _MAPPING, "case_sensitive_names"):
            data = {"case_sensitive_names": True, "url": "", "binddn": ""}
            yield scope.step(_MAPPING, "case_sensitive_names", record, data, restriction=True)
    for prefix, path in paths.items():
        yield from _translate_mappings(scope, prefix, path, case_sensitive=case_sensitive)


def _translate_mappings(scope: Scope, prefix: str, path: str, *, case_sensitive: bool = False) -> Iterator[Step]:
    for name in scope.records.names(prefix):
        with prerequisite(scope, _MAPPING, path + name):
            fields = Fields(scope.records.json(prefix + name)).ignore("key")
            is_folded = not case_sensitive and name != name.lower()
            if is_folded and scope.mount.type == "ldap":
                scope.note(_MAPPING, path + name, "skipped, because names are looked up in lower case")
                continue
            if is_folded and prefix + name.lower() in scope.records:
                raise Unsupported("another mapping differs only in letter case, which Holdfast ignores")
            fields.copy("value").copy_if_set(policies="Policies", groups="Groups")
            yield scope.step(_MAPPING, path + name, path + name, fields.finish(), restriction=True)


def _ldap_config(fields: Fields) -> None:
    copy_token_parameters(fields)
    fields.copy("request_timeout", "connection_timeout")  # stored in seconds
    fields.copy("dereference_aliases")  # even if it is empty


def _radius_config(fields: Fields) -> None:
    copy_token_parameters(fields).copy("dial_timeout", "read_timeout")  # stored in seconds
    fields.parameters["reauthenticate_on_renewal"] = True


def _github_config(fields: Fields) -> None:
    copy_token_parameters(fields, ("ttl", "max_ttl")).copy_if_set("organization", "organization_id")
    if "organization_id" not in fields.parameters:  # the cluster would ask GitHub, and stop the import if that fails
        raise Unsupported("Vault has not looked up organization_id yet: log in to Vault once, or write it to config")
