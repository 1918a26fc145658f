"""Mount tuning parameters, with the same meanings as in Vault.

TTLs apply when leases and tokens are issued, the token type and user lockout at login, the audit keys in audit entries,
and the listing visibility in `sys/internal/ui/mounts`.

A mount's `max_lease_ttl` replaces the system's, whether longer or shorter, and also caps a token's period. A lease
keeps the limits from when it was issued, and a token until it is renewed. `token_type` is for auth methods. Top-level
fields in `audit_non_hmac_*_keys` are recorded in plaintext; a request rejected before routing is hashed completely.
`listing_visibility=unauth` lists a mount for every token and, in Vault mode, also without a token.
In both modes, the login page offers such an auth method first (`sys/internal/ui/login-methods`).
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import msgspec

from holdfast.core.mounts.table import Kind, LockoutConfig, MountConfig
from holdfast.core.plugin import Boolean, Duration, Field, HandlerContext, IfEmpty, Integer, Object, Text, Texts
from holdfast.proto.errors import InvalidArgument

TOKEN_TYPES = ("default-service", "default-batch", "service", "batch")
VISIBILITIES = ("unauth", "hidden")
KEYS_MAX = 100
NO_EFFECT = "Accepted for Vault compatibility; has no effect."


@dataclass(frozen=True, kw_only=True)
class Ttl(Duration):
    """A duration, or "system" or 0 for the system default.

    An empty string leaves the setting unchanged, because Vault's CLI sends one when it tunes something else.
    """

    def read(self, value: Any, name: str) -> Any:
        """Return seconds, 0 for the system default, or None for no change."""
        if value == "":
            return None
        return 0 if value == "system" else super().read(value, name)


@dataclass(frozen=True, kw_only=True)
class Threshold(Integer):
    """An integer. An empty string leaves the setting unchanged, as in `Ttl`."""

    def read(self, value: Any, name: str) -> Any:
        """Return the number, or None for no change."""
        return None if value == "" else super().read(value, name)


_LOCKOUT: Mapping[str, Field] = {
    "lockout_threshold": Threshold("Number of consecutive failed logins that locks a user out; 0 for the default, 5."),
    "lockout_duration": Ttl("How long a user stays locked out; 0 for the default, 15 minutes."),
    "lockout_counter_reset_duration": Ttl(
        "Time without a failed login after which the count resets; 0 for the default, 15 minutes."
    ),
    "lockout_counter_reset": Ttl("Another name for lockout_counter_reset_duration."),
    "lockout_disable": Boolean("Never lock users out."),
}

_LOCKOUT_STORED = {
    "lockout_threshold": "threshold",
    "lockout_duration": "duration_s",
    "lockout_counter_reset": "counter_reset_s",
    "lockout_counter_reset_duration": "counter_reset_s",
    "lockout_disable": "disabled",
}

CONFIG: Mapping[str, Field] = {
    "default_lease_ttl": Ttl('Default TTL of this mount\'s leases and tokens, or "system" for the system default.'),
    "max_lease_ttl": Ttl(
        'Maximum TTL of this mount\'s leases and tokens, including renewals, or "system" for the system maximum.'
    ),
    "listing_visibility": Text(
        'List the mount for every token ("unauth"), or only for tokens with access to it ("hidden").'
        " The login page offers a listed auth method first.",
        choices=VISIBILITIES,
        default=None,
    ),
    "audit_non_hmac_request_keys": Texts(
        "Request parameters that the audit log records in plaintext instead of as HMACs.",
        count_max=KEYS_MAX,
        default=None,
        if_empty=IfEmpty.NOTHING,
    ),
    "audit_non_hmac_response_keys": Texts(
        "Response fields that the audit log records in plaintext instead of as HMACs.",
        count_max=KEYS_MAX,
        default=None,
        if_empty=IfEmpty.NOTHING,
    ),
    "token_type": Text(
        "Type of the tokens that logins issue. A default-* value lets the role override it. For auth methods only.",
        choices=TOKEN_TYPES,
        default=None,
    ),
    "user_lockout_config": Object(
        "When failed logins lock a user out. For auth methods with usernames and passwords, and for AppRole.",
        members=_LOCKOUT,
    ),
    "passthrough_request_headers": Texts(
        "Request headers that a binary plugin receives. Built-in engines receive the headers that they need.",
        count_max=KEYS_MAX,
        default=None,
        if_empty=IfEmpty.NOTHING,
    ),
    "allowed_response_headers": Texts(
        "Headers that a binary plugin may set on a raw HTTP response.",
        count_max=KEYS_MAX,
        default=None,
        if_empty=IfEmpty.NOTHING,
    ),
    "allowed_managed_keys": Texts(
        "Names of the managed keys with which the mount may sign. Adding one grants it only if the caller has sudo on"
        " sys/managed-keys/pkcs11/<name> in the root namespace.",
        count_max=KEYS_MAX,
        default=None,
        if_empty=IfEmpty.NOTHING,
    ),
    "delegated_auth_accessors": Texts(NO_EFFECT, count_max=KEYS_MAX, default=None, if_empty=IfEmpty.NOTHING),
    "force_no_cache": Boolean(f"{NO_EFFECT} Cached reads are never stale.", default=None),
    "identity_token_key": Text(NO_EFFECT, default=None),
    "trim_request_trailing_slashes": Boolean("Accept KV writes to a path that ends in a slash.", default=None),
}

WITHOUT_EFFECT = (
    "allowed_managed_keys",
    "delegated_auth_accessors",
    "force_no_cache",
    "identity_token_key",
    "trim_request_trailing_slashes",
)
"""The settings that restrict nothing, so that it is safe to ignore one that is sent in the wrong place."""

_LISTS = [name for name, field in CONFIG.items() if isinstance(field, Texts)]

_REPORTED_IF_SET = ("token_type", "identity_token_key", "trim_request_trailing_slashes")

_STORED = {"default_lease_ttl": "default_lease_ttl_s", "max_lease_ttl": "max_lease_ttl_s"}


def apply_tuning(config: MountConfig, data: Mapping[str, Any], kind: Kind, system_s: int) -> MountConfig:
    """Return the settings with the given parameters applied. Raises InvalidArgument.

    system_s: the system's maximum TTL.
    """
    changes = {_STORED.get(name, name): data[name] for name in CONFIG if data.get(name) is not None}
    if changes.get("token_type") and kind is not Kind.AUTH:
        raise InvalidArgument(
            "token_type is for auth methods only: secrets engines do not issue tokens", field="token_type"
        )
    if lockout := changes.pop("user_lockout_config", None):
        changes["user_lockout"] = _apply_lockout(config.user_lockout, lockout)
    changed: MountConfig = msgspec.structs.replace(config, **changes)
    longest_s = changed.max_lease_ttl_s or system_s
    if changed.default_lease_ttl_s > longest_s:
        raise InvalidArgument(
            f"default_lease_ttl exceeds max_lease_ttl, which is {longest_s} s: raise max_lease_ttl too",
            field="default_lease_ttl",
        )
    return changed


def _apply_lockout(before: LockoutConfig | None, data: Mapping[str, Any]) -> LockoutConfig | None:
    """Return the lockout settings with the given parameters applied. Zero restores a default."""
    defaults = LockoutConfig()
    changes = {
        stored: data[name] or getattr(defaults, stored)
        for name, stored in _LOCKOUT_STORED.items()
        if data[name] is not None
    }
    if before is None and not any(data.values()):  # clients send empty settings for mounts that have no lockout
        return None
    unset = dict.fromkeys(("threshold", "duration_s", "counter_reset_s") if before is None else before.unset, True)
    unset |= {stored: not data[name] for name, stored in _LOCKOUT_STORED.items() if data[name] is not None}
    names = tuple(name for name, is_unset in unset.items() if is_unset and name != "disabled")
    return msgspec.structs.replace(before or defaults, **changes, unset=names)


def to_response(config: MountConfig, *, vault_api: bool = False) -> dict[str, Any]:
    """Return the settings as `sys/mounts` reports them. A TTL of 0 means the system default."""
    settings: dict[str, Any] = {
        "default_lease_ttl": config.default_lease_ttl_s,
        "max_lease_ttl": config.max_lease_ttl_s,
        "force_no_cache": config.force_no_cache,
    }
    if config.listing_visibility or not vault_api:  # Vault's typed clients expect an enumeration
        settings["listing_visibility"] = config.listing_visibility
    for name in _LISTS:
        if keys := getattr(config, name):
            settings[name] = list(keys)
    if config.user_lockout is not None:
        unset: dict[str, Any] = dict.fromkeys(config.user_lockout.unset if vault_api else (), 0)
        settings["user_lockout_config"] = _lockout_response(msgspec.structs.replace(config.user_lockout, **unset))
    return settings | {name: value for name in _REPORTED_IF_SET if (value := getattr(config, name))}


def effective_settings(config: MountConfig, ctx: HandlerContext) -> dict[str, Any]:
    """Return the settings as `tune` reports them, with the system's TTLs where the mount has none."""
    longest_s, default_s = config.max_lease_ttl_s or ctx.longest_ttl_s, ctx.default_ttl_s or ctx.longest_ttl_s
    settings = to_response(config, vault_api=ctx.vault_api)
    settings |= settings.pop("user_lockout_config", {})  # as in Vault, they are not nested here
    return settings | {
        "default_lease_ttl": config.default_lease_ttl_s or (default_s if ctx.vault_api else min(default_s, longest_s)),
        "max_lease_ttl": longest_s,
    }


def _lockout_response(lockout: LockoutConfig) -> dict[str, Any]:
    return {
        "user_lockout_threshold": lockout.threshold,
        "user_lockout_duration": lockout.duration_s,
        "user_lockout_counter_reset_duration": lockout.counter_reset_s,
        "user_lockout_disable": lockout.disabled,
    }
