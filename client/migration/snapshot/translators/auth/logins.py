"""Links a token to the login that issued it: the role or user that it depends on, and what a renewal needs."""

import json
from collections.abc import Collection, Mapping
from functools import cached_property
from typing import Any

from holdfast.client.migration.snapshot.errors import Unsupported
from holdfast.client.migration.snapshot.scope import Scope
from holdfast.client.migration.snapshot.translators import catalog, plugin_mounts
from holdfast.client.migration.snapshot.translators.auth.common import METHOD, ROLE, USER
from holdfast.client.migration.snapshot.translators.auth.directories import GROUP_PREFIXES

_ROLE_KEYS = {
    "approle": "role_name",
    "cert": "cert_name",
    "userpass": "username",
    "ldap": "username",
    "radius": "username",
    **dict.fromkeys(("aws", "azure", "gcp", "jwt", "kubernetes", "oidc"), "role"),
}
"""For each type of auth method, the metadata key under which Holdfast expects the name of the role or user."""

_GROUPS = ":imported_groups"
"""The key that the cluster reads in `core/plugin/helpers/imported.py`."""


class Logins:
    """The logins of one auth method. scope: the method's mount."""

    def __init__(self, scope: Scope) -> None:
        self._scope = scope
        self.mount = scope.mount

    def is_of_deleted_user(self, token: Mapping[str, Any]) -> bool:
        """Return whether a stored token is from a login to this method, by a user who has been deleted."""
        if self.mount.type != "userpass" or not token["path"].startswith(self.mount.api_path):
            return False
        name = (token.get("meta") or {}).get("username")
        return isinstance(name, str) and f"user/{name.lower()}" not in self._scope.records

    def renewal_facts(self, lease_auth: Mapping[str, Any], policies: Collection[str]) -> dict[str, str]:
        """Return what the cluster needs to renew a token. Raises Unsupported if the token must be withheld.

        lease_auth: the `auth` of the token's lease. A credential in it is copied only if renewals need it.
        """
        scope, method = self._scope, self.mount.type
        if scope.for_mount(None).has_failed("mount", self.mount.api_path) or scope.has_failed(METHOD, ""):
            raise Unsupported("the auth method that issued it was not imported")
        if catalog.is_plugin_mount(scope, self.mount):
            return plugin_mounts.renewal_facts(lease_auth)
        internal = lease_auth.get("internal_data") or {}
        login = {**(lease_auth.get("metadata") or {}), **internal}
        facts = _aws_facts(login) if method == "aws" else {}
        if method == "github" and internal.get("token"):  # `auth/github.py` reads these keys
            facts = {":access_token": internal["token"], ":base_url": self._config.get("base_url") or ""}
        if method == "radius" and internal.get("password"):  # `auth/radius.py` reads these keys
            endpoint = f"{self._config.get('host')}:{self._config.get('port')}"
            facts = {":password": internal["password"], ":server": endpoint.lower()}
        if key := _ROLE_KEYS.get(method):
            name = facts[key] = str(internal.get("role_name") or login.get(key, "")).lower()
            if scope.has_failed(ROLE, name) or scope.has_failed(USER, name):
                raise Unsupported("the role or user that it was issued for was not imported")
        if method in GROUP_PREFIXES:
            # Vault does not record a login's groups. Those whose policies the token has reproduce its policies.
            facts[_GROUPS] = json.dumps([name for name, mapped in self._groups.items() if mapped.issubset(policies)])
        return facts

    @cached_property
    def _config(self) -> Mapping[str, Any]:
        """The auth method's configuration, as Vault stores it."""
        return self._scope.records.peek.optional_json("config") or {}

    @cached_property
    def _groups(self) -> dict[str, set[str]]:
        """The policies of each group that has any."""
        records, groups = self._scope.records.peek.under(GROUP_PREFIXES[self.mount.type]), {}
        for name in records.names():
            stored = records.json(name)
            policies = stored.get("Policies") or stored.get("value", "").split(",")
            if names := {policy.strip().lower() for policy in policies} - {""}:
                groups[name] = names
        return groups


def _aws_facts(login: Mapping[str, Any]) -> dict[str, str]:
    is_iam = "canonical_arn" in login
    facts = {
        "auth_type": "iam" if is_iam else "ec2",
        "account_id": login.get("account_id", ""),
        "region": login.get("inferred_aws_region" if is_iam else "region") or "",
    }
    if is_iam:
        facts |= {"client_arn": login["canonical_arn"], "client_user_id": login.get("client_user_id", "")}
    if instance_id := login.get("inferred_entity_id" if is_iam else "instance_id"):
        facts["instance_id"] = instance_id
    return facts
