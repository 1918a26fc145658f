"""Finds the period with which Vault would renew a token. It is the role's current one, and overrides any increment."""

from holdfast.core.tokens.entries import TokenEntry
from holdfast.server.rollback.area import Area

_ROLES = {
    "approle": ("role/", "role_name"),
    "cert": ("certs/", "cert_name"),
    "userpass": ("users/", "username"),
    **dict.fromkeys(("aws", "azure", "gcp", "jwt", "kubernetes", "oidc"), ("role/", "role")),
}
"""The folder of each auth method's roles, and the key under which a token has its role's name."""

_CONFIGS = {"github": "config", "kerberos": "config/ldap", "ldap": "config", "radius": "config"}
"""Where the auth methods without roles have their token parameters."""


async def find_period(namespace: Area, token: TokenEntry) -> int:
    """Return the period in seconds, or 0 for none. For a plugin's login, it is that of the last renewal.

    Both sides count: a preview has not updated Vault's role, and Vault may keep one that Holdfast lacks.
    """
    if path := await _find_role(namespace, token):
        roles = (await namespace.read_holdfast(path), await namespace.read_vault(path))
        if periods := [int(role.get("token_period") or role.get("period") or 0) for role in roles if role]:
            return max(periods)
    return token.period_s


async def _find_role(namespace: Area, token: TokenEntry) -> str:
    """Return the path of the object with a token's parameters, or ""."""
    if token.role:
        return f"auth/token/roles/{token.role}"
    table = await namespace.run.snapshot.mounts(namespace.scope)
    mount = table.by_uuid.get(token.mount)
    if mount is None or mount.plugin is not None:
        return ""
    prefix = table.path_by_uuid[mount.uuid]
    if mount.type in _CONFIGS:
        return prefix + _CONFIGS[mount.type]
    folder, key = _ROLES.get(mount.type, ("", ""))
    name = {**token.metadata, **token.renewal_data}.get(key)
    return f"{prefix}{folder}{name}" if name else ""
