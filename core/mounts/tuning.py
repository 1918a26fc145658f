"""How a mount is tuned: the members that set it, what they come to, how it is shown. Pure. The meanings are Vault's.

Where each setting is in force: TTLs where leases are registered and logins get their tokens, token types where logins
do, audit keys in the entries of a request, listing visibility in `sys/internal/ui/mounts`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import msgspec

from holdfast.core.mounts.table import Kind, MountConfig
from holdfast.core.plugin import Duration, Field, Text, Texts
from holdfast.proto.errors import InvalidArgument

TOKEN_TYPES = ("default-service", "default-batch", "service", "batch")
VISIBILITIES = ("unauth", "hidden")
KEYS_MAX = 100


@dataclass(frozen=True, kw_only=True)
class Ttl(Duration):
    """A duration, or "system" (or 0) for the system's. An empty text leaves it as it is: Vault's command sends one when
    it changes something else."""

    def read(self, value: Any, name: str) -> Any:
        """See Field: seconds, 0 for the system's."""
        if value == "":
            return None
        return 0 if value == "system" else super().read(value, name)


CONFIG: Mapping[str, Field] = {
    "default_lease_ttl": Ttl('How long leases and tokens of this mount live; "system" for the system\'s.'),
    "max_lease_ttl": Ttl('How long they may live, renewed or not; "system" for the system\'s.'),
    "listing_visibility": Text(
        'Whether the mount is shown to every token ("unauth") or to those that may use it ("hidden").',
        choices=VISIBILITIES,
        default=None,
    ),
    "audit_non_hmac_request_keys": Texts(
        "Members of requests that stand in the audit log as they are.", count_max=KEYS_MAX, default=None
    ),
    "audit_non_hmac_response_keys": Texts(
        "Members of answers that stand in the audit log as they are.", count_max=KEYS_MAX, default=None
    ),
    "token_type": Text(
        "Which tokens logins give: a type, or the default where the method does not say. For auth methods.",
        choices=TOKEN_TYPES,
        default=None,
    ),
    "passthrough_request_headers": Texts(
        "Taken for Vault's clients: engines get the headers that they need.", count_max=KEYS_MAX, default=None
    ),
    "allowed_response_headers": Texts("Taken for them, too.", count_max=KEYS_MAX, default=None),
}

_LISTS = [name for name, field in CONFIG.items() if isinstance(field, Texts)]

_STORED = {"default_lease_ttl": "default_lease_ttl_s", "max_lease_ttl": "max_lease_ttl_s"}


def tuned(config: MountConfig, data: Mapping[str, Any], kind: Kind, system_s: int) -> MountConfig:
    """The settings after those that are given are changed. system_s: the longest TTL where a mount does not say.

    Raises InvalidArgument naming the member."""
    given = {_STORED.get(name, name): data[name] for name in CONFIG if data.get(name) is not None}
    if given.get("token_type") and kind is not Kind.AUTH:
        raise InvalidArgument("token_type is for auth methods: a secret engine gives no tokens", field="token_type")
    changed: MountConfig = msgspec.structs.replace(config, **given)
    longest_s = changed.max_lease_ttl_s or system_s
    if changed.default_lease_ttl_s > longest_s:
        raise InvalidArgument(
            f"default_lease_ttl is above max_lease_ttl, which is {longest_s} s: raise that one too",
            field="default_lease_ttl",
        )
    return changed


def shown(config: MountConfig) -> dict[str, Any]:
    """The settings as `sys/mounts` shows them; 0 stands for the system's TTL."""
    found: dict[str, Any] = {
        "default_lease_ttl": config.default_lease_ttl_s,
        "max_lease_ttl": config.max_lease_ttl_s,
        "force_no_cache": False,
        "listing_visibility": config.listing_visibility,
    }
    for name in _LISTS:
        if keys := getattr(config, name):
            found[name] = list(keys)
    return found | ({"token_type": config.token_type} if config.token_type else {})


def in_force(config: MountConfig, system_s: int) -> dict[str, Any]:
    """The settings as `tune` shows them, with the TTLs that count."""
    return shown(config) | {
        "default_lease_ttl": config.default_lease_ttl_s or min(system_s, config.max_lease_ttl_s or system_s),
        "max_lease_ttl": config.max_lease_ttl_s or system_s,
    }
