"""The TOTP engine's endpoints, compatible with Vault's.

keys/<name>    the key (`Key`)
used/<name>    the periods whose codes were used, retained while those codes would still be valid
retired        the recently used codes of rewritten and deleted keys, which may be written again
"""

from collections.abc import Mapping, Sequence
from hmac import compare_digest
from typing import Any

import msgspec

from holdfast.core.plugin import (
    MALFORMED,
    Boolean,
    Duration,
    HandlerContext,
    Integer,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.bad_records import undecodable
from holdfast.core.plugin.folder import Folder
from holdfast.core.plugin.helpers.crypto.totp import ALGORITHMS, Key, check_name, from_url, secret_of
from holdfast.core.plugin.presentation import CREATES_ONLY, STORES_NOTHING, EnginePresentation, masked, unmasked
from holdfast.engines.totp.merging import MERGE_RULES
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument

QR_PIXELS_MAX = 2000

_CREATE = {
    "generate": Boolean(
        "Generate the key, to act as a TOTP provider. Otherwise import it with key or url.", default=False
    ),
    "exported": Boolean("Return the generated key in this response. It cannot be read later.", default=True),
    "key_size": Integer("The size of a generated key in bytes.", minimum=10, maximum=256, default=20),
    "qr_size": Integer(
        "The maximum width of the QR code in pixels. 0 returns no QR code.", maximum=QR_PIXELS_MAX, default=200
    ),
    "url": Text("An otpauth:// URL, as encoded in a service's QR code.", bytes_max=4096, secret=True),
    "key": Text("The key in base32.", bytes_max=1024, secret=True),
    "issuer": Text("The name of the service that issues the key."),
    "account_name": Text("The name of the account that the key belongs to."),
    "period": Duration("How long each code is valid.", default=30, maximum=86_400),
    "algorithm": Text("The hash algorithm: SHA1 (the default), SHA256 or SHA512.", bytes_max=16),
    "digits": Integer("The number of digits in a code: 6 or 8.", default=6),
    "skew": Integer("How many periods before and after the current one are accepted: 0 or 1.", maximum=1, default=1),
    "enabled": Boolean("Whether the key can be used. By itself, it changes an existing key."),
}
_CHECK = {"code": Text("The code to validate.", bytes_max=32, required=True, secret=True)}


_RETIRED = "retired"


class _RetiredCode(msgspec.Struct, frozen=True, array_like=True):
    name: str
    code: str
    expires_at_s: int


class _Keys(Folder[Key]):
    def to_response(self, name: str, record: Key) -> dict[str, Any]:  # noqa: ARG002
        """Return the key's settings, without the secret."""
        names = ("account_name", "algorithm", "digits", "issuer")
        state = {} if record.enabled is msgspec.UNSET else {"enabled": record.enabled}
        return {**{name: getattr(record, name) for name in names}, "period": record.period_s, **state}

    async def delete(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Delete a key, if it exists, and its record of used codes."""
        await _retire_used_codes(ctx, view)
        return await super().delete(ctx, view)


_KEYS = _Keys("keys", Key, "key", "The name of the key.")


class TotpEngine:
    """The TOTP secrets engine. All state is in the storage view."""

    type = "totp"
    merge_rules = MERGE_RULES
    help = "Time-based one-time passwords (TOTP): generates codes for other services, or validates codes for your own."
    presentation = EnginePresentation(response_fields=(*masked("code url barcode"), *unmasked("valid")))
    sole_routes = ("code/{name}", "keys", "keys/{name}")

    def paths(self) -> Sequence[PathSpec]:
        return (
            *_KEYS.record_paths(
                OperationSpec(self.create, "Generate or import a key.", _CREATE, presentation=CREATES_ONLY),
                "A TOTP key.",
                several="The TOTP keys.",
                reading="Read the key's settings, without the key itself.",
            ),
            PathSpec(
                "code/{name}",
                {
                    Operation.READ: OperationSpec(self.code, "Generate the current code."),
                    Operation.UPDATE: OperationSpec(
                        self.check,
                        "Validate a code. Each code is accepted only once.",
                        _CHECK,
                        presentation=STORES_NOTHING,
                    ),
                },
                "Generates and validates TOTP codes.",
                captures=_KEYS.captures,
            ),
        )

    async def create(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Generate or import a key. An existing key can get other settings, but no other secret."""
        data = ctx.data
        enabled = msgspec.UNSET if data["enabled"] is None else data["enabled"]
        if enabled is not msgspec.UNSET and not (data["generate"] or data["url"] or data["key"]):
            stored = await _KEYS.load(ctx, view)
            _KEYS.save(ctx, view, msgspec.structs.replace(stored, enabled=enabled, validate_only=msgspec.UNSET))
            return Response()
        if data["generate"]:
            if data["url"] or data["key"]:
                raise InvalidArgument("generate cannot be combined with key or url", field="key")
            secret = ctx.random_bytes(data["key_size"])
        elif data["url"]:
            defaults = {name: data[name] for name in ("issuer", "algorithm", "period", "digits")}
            data = {**data, **from_url(data["url"], **defaults)}
            secret = secret_of(data["key"], "url")
        else:
            secret = secret_of(data["key"], "key")
        key = msgspec.structs.replace(_key(data, secret), created=ctx.now, enabled=enabled)
        if (existing := await _KEYS.find(ctx, view)) is not None and not compare_digest(existing.secret, secret):
            raise AlreadyExists(
                "another key has this name, and could not be recovered: delete it first, or choose another name",
                field="name",
            )
        await _retire_used_codes(ctx, view)
        _KEYS.save(ctx, view, key)
        if not (data["generate"] and data["exported"]):
            return Response()
        return Response(data=key.to_response(data["qr_size"]))

    async def code(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Generate the current code."""
        key = await _load_enabled(ctx, view)
        if key.validate_only is True:
            raise FailedPrecondition(
                "this key was adopted after a restore, so it only validates codes: delete it, or write enabled=true"
                " to keys/<name>"
            )
        return Response(data={"code": key.code(key.period_at(ctx.now))})

    async def check(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Validate a code. Each code is accepted only once across all nodes."""
        key = await _load_enabled(ctx, view)
        code = "".join(ctx.data["code"].split())
        period = key.period_of(code, ctx.now)
        if period is None:
            return Response(data={"valid": False})
        used = await _load_used_periods(ctx, view)
        retired = {(entry.name, entry.code) for entry in await _load_retired_codes(ctx, view)}
        if period in used or (ctx.fields["name"], code) in retired:
            raise FailedPrecondition("code already used; wait until the next time period")
        recent = [used_period for used_period in used if used_period >= key.period_at(ctx.now) - key.skew]
        view.put(f"used/{ctx.fields['name']}", msgspec.msgpack.encode([*recent, period]))
        return Response(data={"valid": True})


async def _load_enabled(ctx: HandlerContext, view: StorageView) -> Key:
    key = await _KEYS.load(ctx, view)
    if key.enabled is False:
        raise FailedPrecondition("this key is disabled: write enabled=true to keys/<name>")
    return key


def _key(data: Mapping[str, Any], secret: bytes) -> Key:
    """Build a key from a request's parameters. Raise InvalidArgument if they are invalid."""
    algorithm = (data["algorithm"] or "SHA1").upper().replace("-", "")
    if algorithm not in ALGORITHMS:
        raise InvalidArgument(f"algorithm must be one of {', '.join(ALGORITHMS)}", field="algorithm")
    if data["digits"] not in (6, 8):
        raise InvalidArgument("digits must be 6 or 8", field="digits")
    if not data["period"]:
        raise InvalidArgument("period must be a second or more", field="period")
    for name in ("issuer", "account_name"):
        if data["generate"] and not data[name]:
            raise InvalidArgument(
                f"{name} is missing: it is required with generate, because authenticator apps display it", field=name
            )
        check_name(data[name], name)
    return Key(
        secret=secret,
        issuer=data["issuer"],
        account_name=data["account_name"],
        algorithm=algorithm,
        digits=data["digits"],
        period_s=data["period"],
        skew=data["skew"],
    )


async def _retire_used_codes(ctx: HandlerContext, view: StorageView) -> None:
    """Move the used codes of a key that is about to be rewritten or deleted to the mount's retired codes."""
    name, used = ctx.fields["name"], await _load_used_periods(ctx, view)
    if not used:
        return
    key = await _KEYS.load(ctx, view)
    codes = [_RetiredCode(name, key.code(period), (period + 2) * key.period_s) for period in used]  # skew is at most 1
    view.put(_RETIRED, msgspec.msgpack.encode([*await _load_retired_codes(ctx, view), *codes]))
    view.delete(f"used/{name}")


async def _load_retired_codes(ctx: HandlerContext, view: StorageView) -> list[_RetiredCode]:
    codes = _decode(await view.get(_RETIRED), list[_RetiredCode])
    return [code for code in codes if code.expires_at_s > ctx.now.timestamp()]


async def _load_used_periods(ctx: HandlerContext, view: StorageView) -> list[int]:
    return _decode(await view.get(f"used/{ctx.fields['name']}"), list[int])


def _decode[T](record: bytes | None, type_: type[list[T]]) -> list[T]:
    if record is None:
        return []
    try:
        return msgspec.msgpack.decode(record, type=type_)
    except MALFORMED:
        raise undecodable("the record of a key's used codes", record) from None
