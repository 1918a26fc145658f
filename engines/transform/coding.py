"""Encoding and decoding for a role, one value or many in a request."""

from __future__ import annotations

import asyncio
import base64
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from holdfast.core.plugin import Base64, Duration, Field, HandlerContext, Response, StorageView, Text
from holdfast.core.plugin.forms import Metadata, matches
from holdfast.core.plugin.helpers.batches import answer
from holdfast.core.plugin.records import find
from holdfast.engines.transform import templates, tokens
from holdfast.engines.transform.ff1 import Ff1
from holdfast.engines.transform.records import (
    GENERATED,
    INTERNAL,
    MASKING,
    SUPPLIED,
    TOKENIZATION,
    Key,
    Role,
    Transformation,
    alphabet_of,
    template_of,
)
from holdfast.engines.transform.tokens import Tokens
from holdfast.proto.errors import InvalidArgument

TWEAK_BYTES = 7
_VALUE_BYTES_MAX = 4096
_LENGTH_MAX = 256
"""How many characters are encrypted at most: what that costs grows with their square."""

_STEPS_MAX = 200
"""How often a value is encrypted until its pattern matches."""

_TURN = 10
"""After how many values others have theirs."""

_BY = Text("The name of the transformation. Required if the role has several.")
_TWEAK = Base64("The tweak for format-preserving encryption: 7 bytes in base64.")
_EXPIRATION = Text('The token\'s expiration time, such as 2027-01-31T00:00:00Z, or "any".')

ENCODE: Mapping[str, Field] = {
    "value": Text("The value to encode.", bytes_max=_VALUE_BYTES_MAX, secret=True),
    "transformation": _BY,
    "tweak": _TWEAK,
    "ttl": Duration("The TTL of the token.", default=0),
    "expiration": Text("The token's expiration time, instead of ttl, such as 2027-01-31T00:00:00Z."),
    "metadata": Metadata("Metadata to store with the token.", default=None, bytes_max=4096),
}
DECODE: Mapping[str, Field] = {
    "value": Text("The encoded value.", bytes_max=_VALUE_BYTES_MAX),
    "transformation": _BY,
    "tweak": _TWEAK,
}
TOKEN: Mapping[str, Field] = {
    "value": Text("A token or a plaintext value, depending on the operation.", bytes_max=_VALUE_BYTES_MAX, secret=True),
    "transformation": _BY,
}
FIND: Mapping[str, Field] = {
    **TOKEN,
    "expiration": _EXPIRATION,
    "min_expiration": Text("The earliest expiration time to match."),
    "max_expiration": Text("The latest expiration time to match."),
}
REMOVE: Mapping[str, Field] = {
    "token": Text("The token.", bytes_max=_VALUE_BYTES_MAX, secret=True),
    "transformation": _BY,
}


@dataclass
class _Work:
    """A request of a role. What is configured is looked up once for it, however many values it has."""

    ctx: HandlerContext
    view: StorageView
    role: Role
    known: dict[str, tuple[Transformation, Key]]
    ciphers: dict[str, Ff1]
    count: int = 0

    async def by(self, item: Mapping[str, Any], kind: str = "") -> tuple[str, Transformation, Key]:
        """The transformation that is meant. kind: what it has to be. Raises InvalidArgument."""
        self.count += 1
        if self.count % _TURN == 0:
            await asyncio.sleep(0)
        name = item["transformation"]
        if not name:
            if len(self.role.transformations) != 1:
                raise InvalidArgument(
                    "transformation is required, because the role has several", field="transformation"
                )
            [name] = self.role.transformations
        if name not in self.known:
            self.known[name] = await self._allowed(name)
        found, key = self.known[name]
        if kind and found.type != kind:
            raise InvalidArgument(f"this operation requires a transformation of type {kind}", field="transformation")
        return name, found, key

    async def _allowed(self, name: str) -> tuple[Transformation, Key]:
        found = await find(self.view, f"transformation/{name}", Transformation) if "/" not in name else None
        role = self.ctx.fields["role"]
        allowed = found is not None and any(matches(pattern, role) for pattern in found.allowed_roles)
        if found is None or name not in self.role.transformations or not allowed:
            raise InvalidArgument(
                "the role may not use this transformation: it must be in the role's transformations, and the"
                " role in its allowed_roles",
                field="transformation",
            )
        key = await find(self.view, f"key/{name}", Key) or Key(secret=b"", tweak=b"")
        return found, key

    async def tokens(self, item: Mapping[str, Any]) -> Tokens:
        """Those of the transformation that is meant."""
        name, found, key = await self.by(item, TOKENIZATION)
        return Tokens(self.ctx, self.view, name, found, key)


Serve = Callable[[_Work, Mapping[str, Any]], Awaitable[dict[str, Any]]]


def _served(members: Mapping[str, Field], serve: Serve) -> Callable[[HandlerContext, StorageView], Awaitable[Response]]:
    async def handler(ctx: HandlerContext, view: StorageView) -> Response:
        role = await find(view, f"role/{ctx.fields['role']}", Role) if "/" not in ctx.fields["role"] else None
        if role is None:
            raise InvalidArgument("the role does not exist: create it at role/<name>", field="role")
        work, about = _Work(ctx, view, role, {}, {}), next(iter(members))

        async def one(item: Mapping[str, Any]) -> dict[str, Any]:
            if not item[about]:
                raise InvalidArgument(f"{about} is missing", field=about)
            return await serve(work, item)

        return await answer(ctx.data, members, one)

    return handler


async def _encode(work: _Work, item: Mapping[str, Any]) -> dict[str, Any]:
    name, found, key = await work.by(item)
    if found.type == TOKENIZATION:
        expires = _expires(work.ctx, item, found.max_ttl)
        token = await Tokens(work.ctx, work.view, name, found, key).make(item["value"], expires, item["metadata"] or {})
        return {"encoded_value": token}
    template = await template_of(work.view, found.template)
    spans, text = templates.parts(template.pattern, item["value"])
    if found.type == MASKING:
        return {"encoded_value": templates.replaced(item["value"], spans, found.masking_character * len(text))[0]}
    tweak, added = _tweak(found, key, item), dict[str, str]()
    if found.tweak_source == GENERATED:
        tweak = work.ctx.random_bytes(TWEAK_BYTES)
        added["tweak"] = base64.b64encode(tweak).decode()
    cipher = await _cipher(work, name, template.alphabet, key, text)
    whole, groups = _walked(template.pattern, item["value"], spans, text, lambda one: cipher.encrypt(one, tweak))
    if template.encode_format:
        whole = templates.formatted(template.pattern, template.encode_format, groups)
        if templates.compiled(template.pattern).fullmatch(whole) is None:
            raise InvalidArgument(
                "the template's pattern does not match its encode_format, so the result could not be decoded"
            )
    return {"encoded_value": whole, **added}


async def _decode(work: _Work, item: Mapping[str, Any]) -> dict[str, Any]:
    name, found, key = await work.by(item)
    if found.type == MASKING:
        raise InvalidArgument("a masked value cannot be decoded", field="transformation")
    if found.type == TOKENIZATION:
        return {"decoded_value": await Tokens(work.ctx, work.view, name, found, key).value(item["value"])}
    template = await template_of(work.view, found.template)
    spans, text = templates.parts(template.pattern, item["value"])
    tweak = _tweak(found, key, item)
    cipher = await _cipher(work, name, template.alphabet, key, text)
    whole, groups = _walked(template.pattern, item["value"], spans, text, lambda one: cipher.decrypt(one, tweak))
    if wanted := work.ctx.fields.get("decode_format"):
        if wanted not in template.decode_formats:
            raise InvalidArgument("the template has no such decode format", field="decode_format")
        whole = templates.formatted(template.pattern, template.decode_formats[wanted], groups)
    return {"decoded_value": whole}


def _walked(
    pattern: str, value: str, spans: Sequence[tuple[int, int]], text: str, step: Callable[[str], str]
) -> tuple[str, list[str]]:
    """A value with what `step` makes of its groups, and the groups. The step is done again until the pattern matches,
    which may want more than the alphabet (such as no zero in front): so whatever is encoded can be decoded."""
    for _ in range(_STEPS_MAX):
        text = step(text)
        whole, groups = templates.replaced(value, spans, text)
        if templates.fits(pattern, whole, spans):
            return whole, groups
    raise InvalidArgument(
        "the template's pattern matches too few strings of its alphabet: use an alphabet of only the"
        " characters that the pattern matches"
    )


async def _cipher(work: _Work, name: str, alphabet: str, key: Key, text: str) -> Ff1:
    if len(text) > _LENGTH_MAX:
        raise InvalidArgument(
            f"format-preserving encryption supports at most {_LENGTH_MAX} characters: use the transit engine",
            field="value",
        )
    if name not in work.ciphers:
        work.ciphers[name] = Ff1(key.secret, await alphabet_of(work.view, alphabet))
    return work.ciphers[name]


def _tweak(found: Transformation, key: Key, item: Mapping[str, Any]) -> bytes:
    given: bytes = item["tweak"] or b""
    if found.tweak_source == INTERNAL:
        if given:
            raise InvalidArgument("the transformation provides its own tweak: omit tweak", field="tweak")
        return key.tweak
    needed = found.tweak_source == SUPPLIED or given
    if needed and len(given) != TWEAK_BYTES:
        raise InvalidArgument(f"tweak must be {TWEAK_BYTES} bytes in base64", field="tweak")
    return given


def _expires(ctx: HandlerContext, item: Mapping[str, Any], max_ttl: int) -> int:
    """When a new token ends, as a Unix time; 0 for never."""
    if item["ttl"] and item["expiration"]:
        raise InvalidArgument("ttl and expiration conflict: send only one of them", field="expiration")
    now = int(ctx.now.timestamp())
    ends = _moment(item["expiration"], "expiration") if item["expiration"] else now + item["ttl"] if item["ttl"] else 0
    if ends and ends <= now:
        raise InvalidArgument("expiration is in the past", field="expiration")
    return min(ends or now + max_ttl, now + max_ttl) if max_ttl else ends


def _moment(text: str, field: str) -> int:
    try:
        found = datetime.fromisoformat(text)
        if found.tzinfo is None:
            raise ValueError
        return int(found.timestamp())
    except (ValueError, OverflowError):
        raise InvalidArgument(f"{field} must be a time such as 2027-01-31T00:00:00Z", field=field) from None


async def _validate(work: _Work, item: Mapping[str, Any]) -> dict[str, Any]:
    return {"valid": await (await work.tokens(item)).find(item["value"]) is not None}


async def _metadata(work: _Work, item: Mapping[str, Any]) -> dict[str, Any]:
    found = await (await work.tokens(item)).find(item["value"])
    if found is None:
        raise InvalidArgument("the token does not exist or has expired", field="value")
    return {"metadata": found.metadata, "expiration_time": tokens.shown(found.expires)}


async def _tokenized(work: _Work, item: Mapping[str, Any]) -> dict[str, Any]:
    return {"tokenized": bool(await (await work.tokens(item)).of_value(item["value"]))}


async def _found(work: _Work, item: Mapping[str, Any]) -> tuple[Tokens, list[str]]:
    """The tokens of a value that end when it is asked for."""
    of = await work.tokens(item)
    first, last, one = item["min_expiration"], item["max_expiration"], item["expiration"]
    if bool(first) != bool(last) or (first and one):
        raise InvalidArgument("send expiration, or min_expiration and max_expiration", field="expiration")
    ends = await of.of_value(item["value"])
    if first:
        earliest, latest = _moment(first, "min_expiration"), _moment(last, "max_expiration")
        ends = [end for end in ends if end and earliest <= end <= latest]
    elif one != "any":
        wanted = _moment(one, "expiration") if one else 0
        ends = [end for end in ends if end == wanted]
    return of, [of.known(item["value"], end) for end in ends]


async def _lookup(work: _Work, item: Mapping[str, Any]) -> dict[str, Any]:
    return {"tokens": (await _found(work, item))[1]}


async def _remove_by_value(work: _Work, item: Mapping[str, Any]) -> dict[str, Any]:
    of, found = await _found(work, item)
    for token in found:
        await of.remove(token)
    return {}


async def _remove(work: _Work, item: Mapping[str, Any]) -> dict[str, Any]:
    await (await work.tokens(item)).remove(item["token"])
    return {}


encode = _served(ENCODE, _encode)
decode = _served(DECODE, _decode)
validate = _served(TOKEN, _validate)
metadata = _served(TOKEN, _metadata)
tokenized = _served(TOKEN, _tokenized)
lookup = _served(FIND, _lookup)
remove_by_value = _served(FIND, _remove_by_value)
remove = _served(REMOVE, _remove)
