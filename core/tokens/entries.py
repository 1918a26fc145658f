"""The stored token entry and its expiration rules."""

from datetime import datetime, timedelta

import msgspec

from holdfast.core.plugin.helpers.times import LONGEST_TTL_S
from holdfast.core.plugin.helpers.unchecked_accounts import RENEWABLE_UNTIL
from holdfast.core.token_origins import Ceiling, LoginAlias
from holdfast.storage.decoding import FORMAT, decode_record

ROOT_POLICY = "root"

DEFAULT_TTL_S = LONGEST_TTL_S
"""The TTL of a token for which nothing else sets one."""

_CREATION_PATHS = ("auth/token/create", "auth/token/access-key")


class TokenEntry(msgspec.Struct, frozen=True, kw_only=True):
    """A stored token. Durations are in seconds; 0 means unset.

    ttl_s: the TTL, counted from `renewed`, or from `created` if the token was never renewed.
    creation_ttl_s: the initial TTL.
    explicit_max_ttl_s: a hard limit on the lifetime, counted from `created`.
    period_s: each renewal resets the TTL to this value, and `max_ttl_s` does not apply.
    num_uses: the remaining uses.
    type: "service" or "batch".
    parent: the hash of the parent token. The token is invalid without its parent, unless `orphan` is set.
    bound_cidrs: the networks from which the token may be used; empty for all.
    role: the token role that created the token.
    entity_id: the token's entity in its namespace's identity store, or "".
    path: the path that created the token, e.g. "auth/token/root".
    mount: the UUID of the issuing auth method. Disabling that mount invalidates the token.
    max_ttl_s: the limit for renewals, counted from `created`; 0 for LONGEST_TTL_S.
    """

    accessor: str
    policies: tuple[str, ...]
    created: datetime
    ttl_s: int = 0
    creation_ttl_s: int = 0
    explicit_max_ttl_s: int = 0
    period_s: int = 0
    num_uses: int = 0
    type: str = "service"
    parent: str = ""
    orphan: bool = True
    renewable: bool = False
    renewed: datetime | None = None
    bound_cidrs: tuple[str, ...] = ()
    role: str = ""
    entity_id: str = ""
    display_name: str = ""
    metadata: dict[str, str] = {}
    renewal_data: dict[str, str] = msgspec.field(default_factory=dict, name="known")
    path: str = ""
    mount: str = ""
    max_ttl_s: int = 0
    format: int = FORMAT
    pending_use: bytes | msgspec.UnsetType = msgspec.UNSET
    """Identifies the request that holds one of `num_uses`, or an approval, while the primary commits its write."""
    generation: int | msgspec.UnsetType = msgspec.UNSET
    """The number of revocations by prefix that preceded the token (`revoked_prefixes.py`); unset for none."""
    initial_uses: int | msgspec.UnsetType = msgspec.UNSET
    """The use limit at creation, which Vault reports at a renewal; unset for none or one."""
    creators: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    """Who created it with another token (`plugin/internal/creations.py`)."""
    ceilings: tuple[Ceiling, ...] | msgspec.UnsetType = msgspec.UNSET
    """One for each creator in its descent that had a policy or an entity that it did not pass on."""
    login_alias: LoginAlias | msgspec.UnsetType = msgspec.UNSET
    """The login from which it has its entity."""

    @property
    def inherited_login_alias(self) -> LoginAlias | msgspec.UnsetType:
        """`login_alias` in a form that does not refer to this token's metadata."""
        if self.login_alias is not msgspec.UNSET and self.login_alias.metadata is None:
            return LoginAlias(self.login_alias.accessor, self.metadata)
        return self.login_alias

    @property
    def has_unknown_creator(self) -> bool:
        """Whether another token created it, and nothing records whose that was."""
        return self.creators is msgspec.UNSET and self.path.startswith(_CREATION_PATHS)

    @property
    def expires(self) -> datetime | None:
        """The expiration time, or None if the token does not expire."""
        return (self.renewed or self.created) + timedelta(seconds=self.ttl_s) if self.ttl_s else None

    def ended(self, now: datetime) -> bool:
        """Return whether the token has expired."""
        return self.expires is not None and self.expires <= now

    def remaining_s(self, now: datetime) -> int:
        """Return the whole seconds until expiration; 0 if the token has expired or never expires."""
        return 0 if self.expires is None else max(0, int((self.expires - now).total_seconds()))

    def longest_s(self, now: datetime) -> int:
        """Return the maximum remaining lifetime in seconds. Only the explicit maximum limits a periodic token."""
        age_s = int((now - self.created).total_seconds())
        bounds = [self.explicit_max_ttl_s] if self.explicit_max_ttl_s else []
        if not self.period_s:
            bounds.append(self.max_ttl_s or LONGEST_TTL_S)
        return max(0, min(bounds) - age_s) if bounds else self.period_s

    def renewed_at(self, now: datetime, increment_s: int) -> TokenEntry:
        """Return the renewed entry. Its TTL is the period, else the increment, else the initial TTL, capped at the
        maximum.
        """
        wanted_s = self.period_s or increment_s or self.creation_ttl_s or DEFAULT_TTL_S
        if until := self.renewal_data.get(RENEWABLE_UNTIL):
            wanted_s = min(wanted_s, int(until) - int(now.timestamp()))
        return msgspec.structs.replace(self, renewed=now, ttl_s=max(1, min(wanted_s, self.longest_s(now))))

    def __repr__(self) -> str:
        return f"<TokenEntry type={self.type} policies={len(self.policies)}>"


def smaller(one: int, other: int) -> int:
    """Return the smaller of two limits, where 0 means no limit."""
    return min(one, other) if one and other else one or other


def encode(entry: TokenEntry) -> bytes:
    """Encode the token entry for storage."""
    return msgspec.msgpack.encode(entry)


def decode(record: bytes) -> TokenEntry:
    """Decode a stored record. Raises BadRecord."""
    return decode_record(record, TokenEntry, "a token's record")
