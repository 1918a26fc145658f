"""The TOTP engine's paths, with the meanings of Vault's.

keys/<name>    the key (`Key`)
used/<name>    the periods whose code was taken already, as long as they could be taken again
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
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
from holdfast.core.plugin.folder import Folder
from holdfast.core.plugin.helpers.crypto.totp import ALGORITHMS, Key, check_name, from_url, secret_of
from holdfast.proto.errors import Corruption, FailedPrecondition, InvalidArgument

QR_PIXELS_MAX = 2000

_CREATE = {
    "generate": Boolean(
        "Whether the key is made here, for checking codes; else it comes with key or url.", default=False
    ),
    "exported": Boolean("Whether the answer shows a key that is made here: nothing else ever does.", default=True),
    "key_size": Integer("Of a key that is made here, in bytes.", minimum=10, maximum=256, default=20),
    "qr_size": Integer("The side of its QR code, in pixels at most; 0 for none.", maximum=QR_PIXELS_MAX, default=200),
    "url": Text("An otpauth:// URL, as services show it in a QR code.", bytes_max=4096, secret=True),
    "key": Text("The key in base32.", bytes_max=1024, secret=True),
    "issuer": Text("Who it is for: the service."),
    "account_name": Text("Whose it is."),
    "period": Duration("How long a code lasts.", default=30, maximum=86_400),
    "algorithm": Text("SHA1, SHA256 or SHA512; SHA1 by default.", bytes_max=16),
    "digits": Integer("Of a code: 6 or 8.", default=6),
    "skew": Integer("How many periods before and after the present one are taken: 0 or 1.", maximum=1, default=1),
}
_CHECK = {"code": Text("The code.", bytes_max=32, required=True, secret=True)}


class _Keys(Folder[Key]):
    def shown(self, name: str, record: Key) -> dict[str, Any]:  # noqa: ARG002
        """What it is for."""
        names = ("account_name", "algorithm", "digits", "issuer")
        return {**{name: getattr(record, name) for name in names}, "period": record.period_s}

    async def delete(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Delete a key, if there is one, and what it has taken."""
        view.delete(f"used/{ctx.fields['name']}")
        return await super().delete(ctx, view)


_KEYS = _Keys("keys", Key, "key", "The name of the key.")


class TotpEngine:
    """Stateless: everything is in the view."""

    type = "totp"
    help = "One-time passwords by time: made for other services, or checked for one's own."

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        return (
            *_KEYS.record_paths(
                OperationSpec(self.create, "Make or bring a key.", _CREATE),
                "A key.",
                several="The keys.",
                reading="Read what it is for, without the key itself.",
            ),
            PathSpec(
                "code/{name}",
                {
                    Operation.READ: OperationSpec(self.code, "Read the present code."),
                    Operation.UPDATE: OperationSpec(self.check, "Check a code, which is taken once.", _CHECK),
                },
                "Codes.",
                captures=_KEYS.captures,
            ),
        )

    async def create(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Make or bring a key. One that is there is replaced."""
        data = ctx.data
        if data["generate"]:
            if data["url"] or data["key"]:
                raise InvalidArgument(
                    "a key that is made here comes with no key or url: send one or the other", field="key"
                )
            secret = ctx.random_bytes(data["key_size"])
        elif data["url"]:
            data = {**data, **from_url(data["url"])}
            secret = secret_of(data["key"], "url")
        else:
            secret = secret_of(data["key"], "key")
        key = _key(data, secret)
        _KEYS.save(ctx, view, key)
        view.delete(f"used/{ctx.fields['name']}")
        if not (data["generate"] and data["exported"]):
            return Response()
        return Response(data=key.shown(data["qr_size"]))

    async def code(self, ctx: HandlerContext, view: StorageView) -> Response:
        """The present code."""
        key = await _KEYS.load(ctx, view)
        return Response(data={"code": key.code(key.period_at(ctx.now))})

    async def check(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Whether a code is right. One that was is taken no second time, wherever it is sent."""
        key = await _KEYS.load(ctx, view)
        given = "".join(ctx.data["code"].split())
        period = key.period_of(given, ctx.now)
        if period is None:
            return Response(data={"valid": False})
        used = await _used(ctx, view)
        if period in used:
            raise FailedPrecondition("this code was taken already: wait for the next one")
        left = [one for one in used if one >= key.period_at(ctx.now) - key.skew]
        view.put(f"used/{ctx.fields['name']}", msgspec.msgpack.encode([*left, period]))
        return Response(data={"valid": True})


def _key(data: Mapping[str, Any], secret: bytes) -> Key:
    """A key with the settings of a request. Raises InvalidArgument."""
    algorithm = (data["algorithm"] or "SHA1").upper().replace("-", "")
    if algorithm not in ALGORITHMS:
        raise InvalidArgument(f"algorithm must be one of {', '.join(ALGORITHMS)}", field="algorithm")
    if data["digits"] not in (6, 8):
        raise InvalidArgument("digits must be 6 or 8", field="digits")
    if not data["period"]:
        raise InvalidArgument("period must be a second or more", field="period")
    for name in ("issuer", "account_name"):
        if data["generate"] and not data[name]:
            raise InvalidArgument(f"{name} is missing: the app that holds the key shows it", field=name)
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


async def _used(ctx: HandlerContext, view: StorageView) -> list[int]:
    record = await view.get(f"used/{ctx.fields['name']}")
    if record is None:
        return []
    try:
        return msgspec.msgpack.decode(record, type=list[int])
    except MALFORMED:
        raise Corruption("the codes that a key has taken do not parse: restore this node from its peers") from None
