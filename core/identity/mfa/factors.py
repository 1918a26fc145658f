"""An entity's TOTP secret for one MFA method, with its replay protection and failure count.

factor/<entity>/<method>   in the identity store of the entity's namespace

Each code is accepted once. After the method's maximum of consecutive failures there is a delay, which doubles with each
further failure. An attacker with the password gets about ten guesses on the first day and one a day afterwards.
"""

import unicodedata
from datetime import datetime, timedelta

import msgspec

from holdfast.core.identity.mfa.settings import Method
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.helpers.crypto.totp import Key
from holdfast.proto.errors import PermissionDenied
from holdfast.storage.decoding import FORMAT, decode_record

WAIT_S = 900
"""The initial delay after too many wrong MFA codes, in seconds."""

WAIT_S_MAX = 86_400

_CLOCK_SKEW_S = 600
"""The clock skew between leaders, in seconds, that replay protection tolerates."""

_SEPARATORS = "-\u2010\u2011\u2012\u2013.\u200b"
"""Separators that are ignored in a code, besides whitespace: dashes, dots and the zero-width space."""


class Factor(msgspec.Struct, frozen=True, kw_only=True):
    """A stored TOTP secret.

    used: the periods whose codes were accepted and could still be replayed.
    wrong: the number of consecutive failures.
    at: the time of the last failure.
    """

    key: Key
    used: tuple[int, ...] = ()
    wrong: int = 0
    at: datetime | None = None
    format: int = FORMAT
    unconfirmed: bool | msgspec.UnsetType = msgspec.UNSET
    """Set from a self-enrollment during a login until the first correct code. Until then, the user may enroll again."""

    def opens(self, attempts_max: int) -> datetime | None:
        """Return when the next attempt is allowed, or None if there is no delay."""
        if self.at is None or self.wrong < attempts_max:
            return None
        return self.at + timedelta(seconds=min(WAIT_S << min(self.wrong - attempts_max, 16), WAIT_S_MAX))

    def __repr__(self) -> str:
        return f"<Factor wrong={self.wrong}>"


def factor_path(entity_id: str, method_id: str) -> str:
    """Return the path of a factor in the identity store."""
    return f"factor/{entity_id}/{method_id}"


async def load(view: StorageView, entity_id: str, method_id: str) -> Factor | None:
    """Return an entity's factor, or None. view: the identity store. Raises BadRecord."""
    return decode_record(await view.get(factor_path(entity_id, method_id)), Factor, "an MFA secret's record")


def put(view: StorageView, entity_id: str, method_id: str, factor: Factor) -> None:
    """Store an entity's TOTP secret for one MFA method."""
    view.put(factor_path(entity_id, method_id), msgspec.msgpack.encode(factor))


async def verify_code(view: StorageView, entity_id: str, method: Method, code: str, now: datetime) -> bool:
    """Verify an entity's code and return whether it is correct. A failure is counted in the view, which must be
    committed.

    Raises PermissionDenied if the entity is not enrolled, during a delay, and for a code that was already used.
    """
    factor = await load(view, entity_id, method.id)
    if factor is None:
        raise PermissionDenied(
            f"permission denied: you are not enrolled in the MFA method {method.display_name} yet: ask an operator to"
            " enroll you (identity/mfa/method/totp/admin-generate)"
        )
    if factor.key.enabled is False:
        raise PermissionDenied(
            "permission denied: your MFA secret is disabled, because it was destroyed before a restore or a failover:"
            " ask an operator to replace it (admin-destroy, then admin-generate)"
        )
    retry_at = factor.opens(method.attempts_max)
    if retry_at is not None and now < retry_at:
        raise PermissionDenied(
            "permission denied: too many consecutive wrong MFA codes: try again in"
            f" {_format_delay(retry_at - now)}, or ask an operator for a new MFA secret"
        )
    key = factor.key
    period = key.period_of(_digits(code), now)
    if period is None:
        put(view, entity_id, method.id, msgspec.structs.replace(factor, wrong=factor.wrong + 1, at=now))
        return False
    if period in factor.used:
        raise PermissionDenied("permission denied: this MFA code was already used: wait for the next one")
    oldest = key.period_at(now - timedelta(seconds=_CLOCK_SKEW_S)) - key.skew
    used = (*(item for item in factor.used if item >= oldest), period)
    put(
        view,
        entity_id,
        method.id,
        msgspec.structs.replace(factor, used=used, wrong=0, at=None, unconfirmed=msgspec.UNSET),
    )
    return True


async def confirm_code(view: StorageView, entity_id: str, method: Method, code: str, now: datetime) -> None:
    """Verify a code without using it up. The view then commits only if a wrong code could have been counted too."""
    factor = await load(view, entity_id, method.id)
    if await verify_code(view, entity_id, method, code, now) and factor is not None:
        put(view, entity_id, method.id, factor)


def _digits(code: str) -> str:
    """Normalize a typed code: remove separators and convert non-ASCII digits."""
    return "".join(
        str(unicodedata.decimal(item, item)) for item in code if item not in _SEPARATORS and not item.isspace()
    )


def _format_delay(wait: timedelta) -> str:
    minutes = int(wait.total_seconds()) // 60 + 1
    return f"{minutes} minutes" if minutes <= 120 else f"{minutes // 60 + 1} hours"
