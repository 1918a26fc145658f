"""Finds the role, user or named key that a request uses, for each type of mount."""

import re
from collections.abc import Iterable, Mapping

_LOGIN = r"login(?:/.*)?"
"""A login names its role in a parameter, which is hashed. The new token's metadata has it in plaintext."""

_USES: Mapping[str, Mapping[str, str]] = {
    "auth/approle": {"role": "login|role/([^/]+)/secret-id"},
    **{f"auth/{name}": {"role": _LOGIN} for name in ("aws", "azure", "gcp", "kubernetes")},
    **{f"auth/{name}": {"role": "login|oidc/callback"} for name in ("jwt", "oidc")},
    "auth/cert": {"certs": _LOGIN},
    "auth/token": {"roles": "create/([^/]+)"},
    "auth/userpass": {"users": _LOGIN},
    "aws": {"roles": "(?:creds|sts)/([^/]+)", "static-roles": "static-creds/([^/]+)"},
    "database": {"roles": "creds/([^/]+)", "static-roles": "static-creds/([^/]+)"},
    "kubernetes": {"roles": "creds/([^/]+)"},
    **{name: {"role": "creds/([^/]+)", "static-role": "static-cred/([^/]+)"} for name in ("ldap", "openldap")},
    "pki": {"roles": "(?:issuer/[^/]+/)?(?:issue|sign)/([^/]+)"},
    "rabbitmq": {"roles": "creds/([^/]+)"},
    "ssh": {"roles": "(?:creds|issue|sign)/([^/]+)"},
    "totp": {"keys": "code/([^/]+)"},
    "transit": {"keys": "(?:encrypt|decrypt|rewrap|sign|verify|hmac|datakey/[^/]+)/([^/]+)(?:/[^/]+)?"},
}
"""By mount type: each folder of roles, and the paths that use one of them. A group captures the role's name."""

_PATTERNS = {
    mount_type: [(folder, re.compile(pattern)) for folder, pattern in uses.items()]
    for mount_type, uses in _USES.items()
}


def role_folders(mount_type: str) -> Iterable[str]:
    """Return the folders of a mount's roles. The type of an auth method begins with "auth/"."""
    return _USES.get(mount_type, ())


def find_used_role(mount_type: str, path: str, login_role: str) -> str:
    """Return the path of the role that a request uses, or "". Both paths are relative to the mount."""
    for folder, pattern in _PATTERNS.get(mount_type, ()):
        if (match := pattern.fullmatch(path)) and (name := match[1] if match.lastindex else login_role):
            return f"{folder}/{name}"
    return ""
