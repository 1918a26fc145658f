"""The stored lease entry."""

import enum
from datetime import datetime, timedelta

import msgspec

from holdfast.core.plugin.internal.endings import Ending
from holdfast.core.tokens.users import User
from holdfast.storage.decoding import FORMAT, decode_record

EXPLICIT_SUFFIX = "-explicit"

OBLIGATION_TYPE = "~obligation"
"""The `mount_type` of a lease that stands for an obligation of a removed mount (`obligations.py`)."""


class LeaseState(enum.StrEnum):
    """The state of a lease.

    HELD: active.
    REVOKING: being revoked, and no longer renewable.
    IRREVOCABLE: revocation keeps failing. It is still retried, and an operator is alerted.
    """

    HELD = "held"
    REVOKING = "revoking"
    IRREVOCABLE = "irrevocable"


class LeaseEntry(msgspec.Struct, frozen=True, kw_only=True):
    """A stored lease. Durations are in seconds.

    id: the full path that issued the lease, followed by a random name.
    ttl_s: the TTL, counted from `renewed`, or from `issued` if the lease was never renewed.
    first_ttl_s: the initial TTL.
    max_ttl_s: the maximum lifetime, counted from `issued`.
    token: the hash of the owning token. The lease is revoked with it.
    tokens: the storage prefix of that token's store.
    token_expires_at: the expiration of an owning batch token. `token` is then its parent, if any.
    auth_mount: the UUID of the auth method that issued an owning batch token. Disabling it revokes the lease.
    entity_id: the entity of the owning token, or "". Unset in data from below level 8.
    creators: those of the owning token, if it is an orphan batch token that records them.
    mount: the UUID of the issuing mount.
    mount_type, mount_path, mount_view, options: the mount's properties when the lease was issued.
    generation: the number of prefix revocations before the lease was issued.
    private: the engine's own data, as JSON.
    due: the time under which the lease is indexed for its next check or revocation attempt.
    tries: the number of failed revocation attempts.
    problem: the error class of the last failure, with the engine's explanation if it may be shown.
    explicit: someone revoked the lease or its token, so it does not wait behind expired leases.
    force: remove the lease even if the engine fails.
    unconfirmed_until: while the side effect that creates the secret is unconfirmed, the latest time at which it can
        take effect (see `plugin/side_effects.py`). Until it is confirmed, the lease has a short provisional TTL.
    """

    id: str
    issued: datetime
    ttl_s: int
    first_ttl_s: int
    max_ttl_s: int
    due: datetime
    mount: str
    mount_type: str
    mount_path: str
    mount_view: str
    tokens: str
    token: str = ""
    token_expires_at: datetime | None = msgspec.field(default=None, name="token_ends")
    auth_mount: str = ""
    user: User | msgspec.UnsetType = msgspec.UNSET
    """The user of `auth_mount` to whom that batch token was issued. Deleting the user revokes the lease."""
    entity_id: str | msgspec.UnsetType = msgspec.UNSET
    creators: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    renewed: datetime | None = None
    renewable: bool = True
    options: dict[str, str] = {}
    private: bytes = b"{}"
    state: LeaseState = LeaseState.HELD
    tries: int = 0
    problem: str = ""
    force: bool = False
    explicit: bool | msgspec.UnsetType = msgspec.UNSET
    generation: int = 0
    unconfirmed_until: datetime | None = msgspec.field(default=None, name="acting_until")
    format: int = FORMAT

    @property
    def ref(self) -> str:
        """The random last segment of the ID, which is unique on its own."""
        return self.id.rpartition("/")[2]

    @property
    def queue(self) -> str:
        """The name of the queue in which the lease waits for its revocation. Each mount has two."""
        return self.mount + EXPLICIT_SUFFIX if self.explicit is True else self.mount

    @property
    def ending(self) -> Ending:
        """Why a marked or deleted lease ends. Only a request deletes one that is not marked."""
        is_revoked = self.explicit is True or self.force or self.state is LeaseState.HELD
        return Ending.REVOCATION if is_revoked else Ending.EXPIRY

    @property
    def expires(self) -> datetime:
        """The expiration time."""
        return (self.renewed or self.issued) + timedelta(seconds=self.ttl_s)

    def is_outstanding(self) -> bool:
        """Return False if the lease is forced, has no secret, or only awaits a second revocation."""
        if self.mount_type == OBLIGATION_TYPE:
            return False
        return not self.force and (self.state is LeaseState.HELD or self.due != self.unconfirmed_until)

    def was_issued_under(self, prefix: str) -> bool:
        """Return whether the issuing path begins with all segments of a prefix that is relative to the mount."""
        return not prefix or self.id.removeprefix(self.mount_path).startswith(f"{prefix}/")

    def remaining_s(self, now: datetime) -> int:
        """Return the whole seconds until expiration, or 0 if the lease has expired."""
        return max(0, int((self.expires - now).total_seconds()))

    def longest_s(self, now: datetime) -> int:
        """Return the maximum remaining lifetime in seconds."""
        remaining_s = self.max_ttl_s - (now - self.issued).total_seconds()
        if self.token_expires_at is not None:
            remaining_s = min(remaining_s, (self.token_expires_at - now).total_seconds())
        return max(0, int(remaining_s))

    def __repr__(self) -> str:
        return f"<LeaseEntry {self.state}>"


def encode(entry: LeaseEntry) -> bytes:
    """Encode the lease for storage."""
    return msgspec.msgpack.encode(entry)


def decode(record: bytes) -> LeaseEntry:
    """Decode a stored record. Raises BadRecord."""
    return decode_record(record, LeaseEntry, "a lease's record")
