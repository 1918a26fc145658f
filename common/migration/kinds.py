"""The catalog of the objects that Vault and Holdfast serve at the same paths, such as roles and configurations.

Verification compares every kind, and a rollback copies it back, unless they name it as an exception. The kinds of a
mount are in the order in which they can be written. Secrets, policies, identities, tokens and leases are not here.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass


@dataclass(frozen=True)
class ObjectKind:
    """A single object or, if `path` ends in "/", a collection of named objects."""

    path: str
    noun: str
    vault_record: str = ""
    """Where Vault stores it, if not at `path`."""
    listing: str = ""
    """The path that lists a collection, if it is not `path`."""

    @property
    def is_collection(self) -> bool:
        """Whether the objects have names, and can be listed."""
        return self.path.endswith("/")


def _config(path: str = "config", vault_record: str = "") -> ObjectKind:
    return ObjectKind(path, "configuration", vault_record)


_ROLE = ObjectKind("role/", "role")
_ROLES = ObjectKind("roles/", "role", "role/")
_CLOUD_ROLE = ObjectKind("role/", "role", listing="roles/")
_USERS = ObjectKind("users/", "user", "user/")
_GROUPS = ObjectKind("groups/", "group", "group/")

AUTH_METHODS: Mapping[str, Sequence[ObjectKind]] = {
    "approle": (_ROLE,),
    "aws": (
        _config("config/client"),
        _config("config/identity"),
        _config("config/tidy/identity-accesslist", "config/tidy/identity_whitelist"),
        _config("config/tidy/roletag-denylist", "config/tidy/roletag_blacklist"),
        ObjectKind("config/certificate/", "certificate", listing="config/certificates/"),
        ObjectKind("config/sts/", "STS role"),
        _CLOUD_ROLE,
        ObjectKind("roletag-denylist/", "denied role tag", "blacklist/roletag/"),
    ),
    "azure": (_config(), _ROLE),
    "cert": (_config(), ObjectKind("certs/", "role", "cert/"), ObjectKind("crls/", "CRL")),
    "gcp": (_config(), _CLOUD_ROLE),
    "github": (
        _config(),
        ObjectKind("map/teams/", "team mapping", "struct/map/teams/"),
        ObjectKind("map/users/", "user mapping", "struct/map/users/"),
    ),
    "jwt": (_config(), _ROLE),
    "kerberos": (_config(), _config("config/ldap"), _GROUPS),
    "kubernetes": (_config(), _ROLE),
    "ldap": (_config(), _GROUPS, _USERS),
    "oidc": (_config(), _ROLE),
    "radius": (_config(), _USERS),
    "userpass": (_USERS,),
}

ENGINES: Mapping[str, Sequence[ObjectKind]] = {
    "aws": (_config("config/root"), _config("config/lease"), _ROLES, ObjectKind("static-roles/", "static role")),
    "database": (
        ObjectKind("config/", "connection"),
        _ROLES,
        ObjectKind("static-roles/", "static role", "static-role/"),
    ),
    "gcp": (
        _config(),
        ObjectKind("roleset/", "roleset", listing="rolesets/"),
        ObjectKind("static-account/", "static account", listing="static-accounts/"),
        ObjectKind("impersonated-account/", "impersonated account"),
    ),
    "kubernetes": (_config(), ObjectKind("roles/", "role")),
    "kv": (),
    "ldap": (_config(), _ROLE, ObjectKind("static-role/", "static role"), ObjectKind("library/", "library")),
    "pki": (
        ObjectKind("key/", "key", "config/key/", "keys/"),
        ObjectKind("issuer/", "issuer", "config/issuer/", "issuers/"),
        _config("config/issuers"),
        _config("config/keys"),
        ObjectKind("certs/", "certificate"),
        ObjectKind("certs/revoked/", "revocation", "revoked/"),
        _config("config/cluster"),
        _config("config/urls", "urls"),
        _config("config/crl"),
        _config("config/auto-tidy"),
        _ROLES,
        _config("config/acme"),
    ),
    "rabbitmq": (_config("config/lease"), _ROLES),
    "ssh": (
        ObjectKind("config/ca", "CA", "config/ca_public_key"),
        ObjectKind("roles/", "role"),
        _config("config/zeroaddress"),
    ),
    "totp": (ObjectKind("keys/", "key", "key/"),),
    "transit": (ObjectKind("keys/", "key", "policy/"), _config("config/keys"), _config("cache-config", "config/cache")),
}

# The paths of the remaining kinds are relative to a namespace. Vault stores those of OIDC in the identity mount.

TOKEN_ROLES = ObjectKind("auth/token/roles/", "token role", "roles/")
PASSWORD_POLICIES = ObjectKind("sys/policies/password/", "password policy", "sys/password_policy/")
MFA_METHODS = ObjectKind("identity/mfa/method/totp/", "MFA method", "sys/login-mfa/method/")
MFA_ENFORCEMENTS = ObjectKind("identity/mfa/login-enforcement/", "MFA enforcement", "sys/login-mfa/enforcement/")
QUOTAS = ObjectKind("sys/quotas/rate-limit/", "quota")

OIDC: Sequence[ObjectKind] = (
    ObjectKind("identity/oidc/config", "OIDC issuer", "oidc_tokens/config/"),
    ObjectKind("identity/oidc/key/", "OIDC key", "oidc_tokens/named_keys/"),
    ObjectKind("identity/oidc/role/", "OIDC role", "oidc_tokens/roles/"),
    ObjectKind("identity/oidc/scope/", "OIDC scope", "oidc_provider/scope/"),
    ObjectKind("identity/oidc/assignment/", "OIDC assignment", "oidc_provider/assignment/"),
    ObjectKind("identity/oidc/client/", "OIDC client", "oidc_provider/client/"),
    ObjectKind("identity/oidc/provider/", "OIDC provider", "oidc_provider/provider/"),
)
