"""The factor that an entity has of a method: a key, and what became of the codes that were shown for it.

factor/<entity>/<method>   in the identity store of the entity's namespace

A code counts once. After as many wrong ones in a row as the method allows there is a wait, twice as long after each
further one; so whoever has a password has some ten guesses in the first day and one in each that follows.
"""

from __future__ import annotations

import unicodedata
from datetime import datetime, timedelta

import msgspec

from holdfast.core.identity.mfa.settings import Method
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.helpers.crypto.totp import Key
from holdfast.proto.errors import PermissionDenied
from holdfast.storage.decoding import FORMAT, decode_record

WAIT_S = 900
"""How long the first wait is, in seconds."""

WAIT_S_MAX = 86_400

_CLOCKS_S = 600
"""By how much the clock of the next leader may be behind, in seconds, without a code counting twice."""

_BETWEEN = "-\u2010\u2011\u2012\u2013.\u200b"
"""What may stand between the digits of a code, beside spaces: dashes, dots, and nothing at all."""


class Factor(msgspec.Struct, frozen=True, kw_only=True):
    """See the module. used: the periods whose code was taken, as long as they could be taken again. wrong: how many
    codes in a row were wrong; at: when the last one was."""

    key: Key
    used: tuple[int, ...] = ()
    wrong: int = 0
    at: datetime | None = None
    format: int = FORMAT

    def opens(self, attempts_max: int) -> datetime | None:
        """When the next code is taken; None for at once."""
        if self.at is None or self.wrong < attempts_max:
            return None
        return self.at + timedelta(seconds=min(WAIT_S << min(self.wrong - attempts_max, 16), WAIT_S_MAX))

    def __repr__(self) -> str:
        return f"<Factor wrong={self.wrong}>"


def factor_path(entity_id: str, method_id: str) -> str:
    """Where a factor is, in the identity store."""
    return f"factor/{entity_id}/{method_id}"


async def load(view: StorageView, entity_id: str, method_id: str) -> Factor | None:
    """An entity's factor; None without one. view: the identity store. Raises Corruption."""
    return decode_record(await view.get(factor_path(entity_id, method_id)), Factor, "a second factor")


def put(view: StorageView, entity_id: str, method_id: str, factor: Factor) -> None:
    """Store a factor."""
    view.put(factor_path(entity_id, method_id), msgspec.msgpack.encode(factor))


async def prove(view: StorageView, entity_id: str, method: Method, code: str, now: datetime) -> bool:
    """Take a code of an entity: whether it is right. A wrong one is counted in the view, which must be committed.

    Raises PermissionDenied for an entity without a factor, in a wait, and for a code that was taken before."""
    factor = await load(view, entity_id, method.id)
    if factor is None:
        raise PermissionDenied(
            f"permission denied: there is no second factor for the method {method.shown} yet: ask an operator for one"
            " (identity/mfa/method/totp/admin-generate)"
        )
    opens = factor.opens(method.attempts_max)
    if opens is not None and now < opens:
        raise PermissionDenied(
            f"permission denied: too many codes in a row were wrong: try again in {_for_people(opens - now)}, or ask an"
            " operator for a new factor"
        )
    key = factor.key
    period = key.period_of(_digits(code), now)
    if period is None:
        put(view, entity_id, method.id, msgspec.structs.replace(factor, wrong=factor.wrong + 1, at=now))
        return False
    if period in factor.used:
        raise PermissionDenied("permission denied: this code was taken already: wait for the next one")
    oldest = key.period_at(now - timedelta(seconds=_CLOCKS_S)) - key.skew
    used = (*(one for one in factor.used if one >= oldest), period)
    put(view, entity_id, method.id, msgspec.structs.replace(factor, used=used, wrong=0, at=None))
    return True


def _digits(code: str) -> str:
    """A code as people bring it: in groups, and in the digits of their keyboard."""
    return "".join(str(unicodedata.decimal(one, one)) for one in code if one not in _BETWEEN and not one.isspace())


def _for_people(wait: timedelta) -> str:
    minutes = int(wait.total_seconds()) // 60 + 1
    return f"{minutes} minutes" if minutes <= 120 else f"{minutes // 60 + 1} hours"
