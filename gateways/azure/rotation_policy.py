"""`/keys/NAME/rotationpolicy`: a transit key's rotation period, version TTL and expiry notice.

Azure has several ways to express them, such as P1Y or a time before expiry, and a read returns the one that was used.
"""

import contextlib
from collections.abc import Mapping
from typing import Any

import msgspec

from holdfast.core.plugin.helpers.rotation_periods import BEFORE_EXPIRY, NOTIFY, days_of, period_of
from holdfast.core.request import Operation
from holdfast.gateways.azure.vault import AzureResponse, Vault
from holdfast.proto.errors import InvalidArgument, PermissionDenied

_EXPIRY = "expiryTime"
_AFTER_CREATE = "timeAfterCreate"
_DAY_S = 86_400


class Expiry(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The lifetime of new key versions."""

    expiry_time: str | None = None


class Rotation(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The rotation policy of an Azure key."""

    lifetime_actions: tuple[dict[str, dict[str, str | None]], ...] = ()
    attributes: Expiry | None = None


async def serve(vault: Vault, name: str) -> AzureResponse:
    """Read or replace a key's rotation policy."""
    path = f"{vault.places.keys}/keys/{name}"
    if vault.asked.method == "PUT":
        await _write(vault, f"{path}/config", _requested_periods(vault.asked.parameters(Rotation)))
    periods = _stored_periods(await vault.send(Operation.READ, path))
    trigger = {field: periods[field] for field in (_AFTER_CREATE, BEFORE_EXPIRY) if field in periods}
    triggers = {"Rotate": trigger, "Notify": {BEFORE_EXPIRY: periods[NOTIFY]} if NOTIFY in periods else {}}
    body = {
        "id": vault.url("keys", name, "rotationpolicy"),
        "lifetimeActions": [{"trigger": when, "action": {"type": kind}} for kind, when in triggers.items() if when],
        "attributes": {_EXPIRY: periods[_EXPIRY]} if _EXPIRY in periods else {},
    }
    return AzureResponse(200, body)


async def _write(vault: Vault, path: str, periods: dict[str, str]) -> None:
    config = _to_config(periods)
    if NOTIFY in periods:
        config["rotation_policy"] = periods
    elif periods != _in_days(config):
        # A policy's allowed_parameters may accept only the settings themselves.
        with contextlib.suppress(PermissionDenied):
            await vault.send(Operation.UPDATE, path, {**config, "rotation_policy": periods})
            return
    await vault.send(Operation.UPDATE, path, config)


def _requested_periods(policy: Rotation) -> dict[str, str]:
    trigger: dict[str, str] = {}
    notice: dict[str, str] = {}
    for action in policy.lifetime_actions:
        kind = str((action.get("action") or {}).get("type")).lower()
        fields = action.get("trigger") or {}
        if kind == "notify":
            notice = {NOTIFY: fields.get(BEFORE_EXPIRY) or ""}
            if not days_of(notice[NOTIFY], BEFORE_EXPIRY):
                raise InvalidArgument(f"the action Notify needs the trigger {BEFORE_EXPIRY}", field="trigger")
            continue
        if kind != "rotate":
            raise InvalidArgument("the type of a lifetime action must be Rotate or Notify", field="action")
        field = BEFORE_EXPIRY if days_of(fields.get(BEFORE_EXPIRY) or "", BEFORE_EXPIRY) else _AFTER_CREATE
        trigger = {field: fields.get(field) or ""}
    expiry = (policy.attributes or Expiry()).expiry_time
    return trigger | notice | ({_EXPIRY: expiry} if expiry else {})


def _stored_periods(key: Mapping[str, Any]) -> dict[str, str]:
    """Return the periods as they were written, provided that they describe the key's settings."""
    written: dict[str, str] = key.get("rotation_policy", {})
    with contextlib.suppress(InvalidArgument):
        if all(key.get(name, 0) == seconds for name, seconds in _to_config(written).items()):
            return written
    return _in_days(key)


def _to_config(periods: Mapping[str, str]) -> dict[str, Any]:
    days = {field: days_of(text, field) for field, text in periods.items() if field != NOTIFY}
    ttl = days.pop(_EXPIRY, 0)
    after = ttl - days[BEFORE_EXPIRY] if BEFORE_EXPIRY in days else days.get(_AFTER_CREATE, 0)
    if days and after <= 0:
        raise InvalidArgument(
            "a rotation must be scheduled after the key's creation and before its expiry", field="trigger"
        )
    return {"auto_rotate_period": after * _DAY_S, "version_ttl": ttl * _DAY_S}


def _in_days(config: Mapping[str, Any]) -> dict[str, str]:
    settings = {_AFTER_CREATE: config["auto_rotate_period"], _EXPIRY: config.get("version_ttl", 0)}
    return {field: period_of(seconds) for field, seconds in settings.items() if seconds}
