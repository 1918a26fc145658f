"""The encode, decode and token endpoints of a role, for single values and batches."""

import asyncio
import base64
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from datetime import datetime
from http import HTTPStatus
from typing import Any

from holdfast.core.plugin import Base64, Duration, Field, HandlerContext, Response, StorageView, Text
from holdfast.core.plugin.bad_records import MissingRecord
from holdfast.core.plugin.forms import Metadata, matches
from holdfast.core.plugin.helpers.batches import answer
from holdfast.core.plugin.presentation import Format, Reference
from holdfast.core.plugin.records import find
from holdfast.engines.transform import history, templates, tokens
from holdfast.engines.transform.ff1 import Ff1
from holdfast.engines.transform.records import (
    GENERATED,
    INTERNAL,
    MASKING,
    SUPPLIED,
    TOKENIZATION,
    Encoding,
    Key,
    Role,
    Template,
    Transformation,
    alphabet_of,
    template_of,
)
from holdfast.engines.transform.reversibility import (
    LENGTH_MAX,
    EncodingComparison,
    find_format_problem,
    has_uncaptured_data,
)
from holdfast.engines.transform.tokens import TokenStore
from holdfast.proto.errors import InvalidArgument

TWEAK_BYTES = 7
_VALUE_BYTES_MAX = 4096
_ENCODED_BYTES_MAX = 2 * _VALUE_BYTES_MAX
"""An encrypted character can have more bytes than its original."""


_YIELD_EVERY = 10
"""How many values to process before yielding to the event loop."""

_TRANSFORMATION = Text(
    "The name of the transformation. Required if the role has several.",
    refers_to=Reference("transformation", "transformation"),
)
_TWEAK = Base64("The tweak for format-preserving encryption: 7 bytes in base64.")
_EXPIRATION = Text('Find only tokens with this expiration time, such as 2027-01-31T00:00:00Z, or "any" for all tokens.')

ENCODE: Mapping[str, Field] = {
    "value": Text("The value to encode.", bytes_max=_VALUE_BYTES_MAX, secret=True),
    "transformation": _TRANSFORMATION,
    "tweak": _TWEAK,
    "ttl": Duration("The TTL of the token that replaces the value.", default=0),
    "expiration": Text(
        "The token's expiration time, instead of ttl, such as 2027-01-31T00:00:00Z.", value_format=Format.TIME
    ),
    "metadata": Metadata("Metadata to store with the token.", default=None, bytes_max=4096),
}
DECODE: Mapping[str, Field] = {
    "value": Text("The encoded value.", bytes_max=_ENCODED_BYTES_MAX),
    "transformation": _TRANSFORMATION,
    "tweak": _TWEAK,
}
TOKEN: Mapping[str, Field] = {
    "value": Text(
        "The token (for validate/ and metadata/) or the plaintext value (for tokenized/ and tokens/).",
        bytes_max=_VALUE_BYTES_MAX,
        secret=True,
    ),
    "transformation": _TRANSFORMATION,
}
FIND: Mapping[str, Field] = {
    **TOKEN,
    "expiration": _EXPIRATION,
    "min_expiration": Text(
        "Find only tokens that expire at or after this time. Requires max_expiration.", value_format=Format.TIME
    ),
    "max_expiration": Text(
        "Find only tokens that expire at or before this time. Requires min_expiration.", value_format=Format.TIME
    ),
}
REMOVE: Mapping[str, Field] = {
    "token": Text("The token that tokenization returned for a value.", bytes_max=_VALUE_BYTES_MAX, secret=True),
    "transformation": _TRANSFORMATION,
}


@dataclass
class _BatchContext:
    """The state of one request. Caches transformations and ciphers across the items of a batch.

    rejection: an error to return after the writes are committed.
    """

    ctx: HandlerContext
    view: StorageView
    role: Role
    loaded: dict[str, tuple[Transformation, Key]]
    ciphers: dict[str, Ff1]
    comparisons: dict[str, EncodingComparison | None]
    warnings: set[str]
    count: int = 0
    rejection: str = ""

    async def by(self, item: Mapping[str, Any], kind: str = "") -> tuple[str, Transformation, Key]:
        """Return the name, configuration and key of an item's transformation.

        Raise InvalidArgument if the role may not use it, or if `kind` is set and its type differs.
        """
        self.count += 1
        if self.count % _YIELD_EVERY == 0:
            await asyncio.sleep(0)
        name = item["transformation"]
        if not name:
            if len(self.role.transformations) != 1:
                raise InvalidArgument(
                    "transformation is required, because the role has several", field="transformation"
                )
            [name] = self.role.transformations
        if name not in self.loaded:
            self.loaded[name] = await self._allowed(name)
        transformation, key = self.loaded[name]
        if kind and transformation.type != kind:
            raise InvalidArgument(f"this operation requires a transformation of type {kind}", field="transformation")
        return name, transformation, key

    async def _allowed(self, name: str) -> tuple[Transformation, Key]:
        transformation = await find(self.view, f"transformation/{name}", Transformation) if "/" not in name else None
        role = self.ctx.fields["role"]
        allowed = transformation is not None and any(matches(pattern, role) for pattern in transformation.allowed_roles)
        if transformation is None or name not in self.role.transformations or not allowed:
            raise InvalidArgument(
                "the role may not use this transformation: it must be in the role's transformations, and the"
                " role in its allowed_roles",
                field="transformation",
            )
        key = await find(self.view, f"key/{name}", Key)
        if key is None and transformation.type != MASKING:
            raise MissingRecord("a transformation has no key")
        return transformation, key or Key(secret=b"", tweak=b"")

    async def tokens(self, item: Mapping[str, Any]) -> TokenStore:
        """Return the token store of an item's transformation."""
        name, transformation, key = await self.by(item, TOKENIZATION)
        return TokenStore(self.ctx, self.view, name, transformation, key)


ItemHandler = Callable[[_BatchContext, Mapping[str, Any]], Awaitable[dict[str, Any]]]


def _batch_handler(
    fields: Mapping[str, Field], serve: ItemHandler
) -> Callable[[HandlerContext, StorageView], Awaitable[Response]]:
    async def handler(ctx: HandlerContext, view: StorageView) -> Response:
        role = await find(view, f"role/{ctx.fields['role']}", Role) if "/" not in ctx.fields["role"] else None
        if role is None:
            raise InvalidArgument("the role does not exist: create it at role/<name>", field="role")
        work = _BatchContext(ctx, view, role, loaded={}, ciphers={}, comparisons={}, warnings=set())
        about = next(iter(fields))

        async def one(item: Mapping[str, Any]) -> dict[str, Any]:
            if not item[about]:
                raise InvalidArgument(f"{about} is missing", field=about)
            return await serve(work, item)

        response = await answer(ctx.data, fields, one)
        if work.rejection:
            return Response(refusal=work.rejection, status=HTTPStatus.BAD_REQUEST.value)
        return Response(data=response.data, warnings=tuple(sorted(work.warnings)))

    return handler


async def _encode(work: _BatchContext, item: Mapping[str, Any]) -> dict[str, Any]:
    name, transformation, key = await work.by(item)
    if transformation.decode_only is True:
        raise InvalidArgument(
            "this transformation only decodes: use a new one, or set decode_only=false", field="transformation"
        )
    if transformation.type == TOKENIZATION:
        expires = _expires(work.ctx, item, transformation.max_ttl)
        token = await TokenStore(work.ctx, work.view, name, transformation, key).make(
            item["value"], expires, item["metadata"] or {}
        )
        return {"encoded_value": token}
    template = await template_of(work.view, transformation.template)
    spans, text = templates.extract_groups(template.pattern, item["value"])
    if transformation.type == MASKING:
        return {
            "encoded_value": templates.replace_groups(
                item["value"], spans, transformation.masking_character * len(text)
            )[0]
        }
    tweak, added = _tweak(transformation, key, item), dict[str, str]()
    if transformation.tweak_source == GENERATED:
        tweak = work.ctx.random_bytes(TWEAK_BYTES)
        added["tweak"] = base64.b64encode(tweak).decode()
    cipher = await _cipher(work, name, template.alphabet, key, text)
    whole, groups = templates.cycle_walk(
        template.pattern, item["value"], spans, text, lambda one: cipher.encrypt(one, tweak)
    )
    if template.encode_format:
        formatted = templates.expand_format(template.pattern, template.encode_format, groups)
        if formatted != whole:
            alphabet = await alphabet_of(work.view, template.alphabet)
            _check_formatted(template, alphabet, item["value"], formatted, lambda one: cipher.decrypt(one, tweak))
        whole = formatted
    await _check_unambiguous(work, name, template, whole, tweak)
    return {"encoded_value": whole, **added}


async def _check_unambiguous(work: _BatchContext, name: str, template: Template, encoded: str, tweak: bytes) -> None:
    """Raise InvalidArgument if an earlier template of the transformation decodes a value differently."""
    if name not in work.comparisons:
        _, key = work.loaded[name]
        current = Encoding(template.pattern, await alphabet_of(work.view, template.alphabet))
        earlier = await history.load_earlier(work.view, name, current)
        work.comparisons[name] = EncodingComparison(key.secret, current, earlier) if earlier else None
    comparison = work.comparisons[name]
    if comparison is not None and comparison.is_ambiguous(encoded, tweak):
        raise InvalidArgument(
            "the encoded value is ambiguous, because an earlier template of this transformation decodes it differently:"
            " restore that template's pattern and alphabet, and use another transformation for the new ones",
            field="value",
        )


def _check_formatted(
    template: Template, alphabet: str, value: str, formatted: str, decrypt: Callable[[str], str]
) -> None:
    """Raise InvalidArgument unless a value in the template's encode_format decodes to the original's data."""
    pattern = template.pattern
    if templates.compile_pattern(pattern).fullmatch(formatted) is None:
        raise InvalidArgument(
            "the template's pattern does not match its encode_format, so the result could not be decoded"
        )
    spans, text = templates.extract_groups(pattern, formatted)
    decoded, groups = templates.cycle_walk(pattern, formatted, spans, text, decrypt)
    is_intact = "".join(groups) == templates.extract_groups(pattern, value)[1]
    if is_intact and has_uncaptured_data(pattern, alphabet):
        is_intact = [one for one in decoded if one in alphabet] == [one for one in value if one in alphabet]
    if not is_intact:
        raise InvalidArgument(
            "the result would decode to another value, because the template's encode_format reorders, adds or discards"
            " data: correct or clear it"
        )


async def _decode(work: _BatchContext, item: Mapping[str, Any]) -> dict[str, Any]:
    name, transformation, key = await work.by(item)
    if transformation.type == MASKING:
        raise InvalidArgument("a masked value cannot be decoded", field="transformation")
    if transformation.type == TOKENIZATION:
        return {"decoded_value": await TokenStore(work.ctx, work.view, name, transformation, key).value(item["value"])}
    template = await template_of(work.view, transformation.template)
    spans, text = templates.extract_groups(template.pattern, item["value"])
    tweak = _tweak(transformation, key, item)
    if not tweak:
        raise InvalidArgument("tweak is missing: send the tweak that encode returned with this value", field="tweak")
    if template.encode_format and name not in work.ciphers:
        alphabet = await alphabet_of(work.view, template.alphabet)
        if problem := find_format_problem(template.pattern, template.encode_format, alphabet):
            work.warnings.add(f"the values of {name} may differ from their originals: its template's {problem}")
    cipher = await _cipher(work, name, template.alphabet, key, text)
    whole, groups = templates.cycle_walk(
        template.pattern, item["value"], spans, text, lambda one: cipher.decrypt(one, tweak)
    )
    await _check_unambiguous(work, name, template, item["value"], tweak)
    if format_name := work.ctx.fields.get("decode_format"):
        if format_name not in template.decode_formats:
            raise InvalidArgument("the template has no such decode format", field="decode_format")
        whole = templates.expand_format(template.pattern, template.decode_formats[format_name], groups)
    return {"decoded_value": whole}


async def _cipher(work: _BatchContext, name: str, alphabet: str, key: Key, text: str) -> Ff1:
    if len(text) > LENGTH_MAX:
        raise InvalidArgument(
            f"format-preserving encryption supports at most {LENGTH_MAX} characters: use the transit engine",
            field="value",
        )
    if name not in work.ciphers:
        work.ciphers[name] = Ff1(key.secret, await alphabet_of(work.view, alphabet))
    return work.ciphers[name]


def _tweak(found: Transformation, key: Key, item: Mapping[str, Any]) -> bytes:
    supplied: bytes = item["tweak"] or b""
    if found.tweak_source == INTERNAL:
        if supplied:
            raise InvalidArgument("the transformation provides its own tweak: omit tweak", field="tweak")
        return key.tweak
    needed = found.tweak_source == SUPPLIED or supplied
    if needed and len(supplied) != TWEAK_BYTES:
        raise InvalidArgument(f"tweak must be {TWEAK_BYTES} bytes in base64", field="tweak")
    return supplied


def _expires(ctx: HandlerContext, item: Mapping[str, Any], max_ttl: int) -> int:
    """Return a new token's expiration as a Unix time, or 0 if it never expires."""
    if item["ttl"] and item["expiration"]:
        raise InvalidArgument("ttl and expiration conflict: send only one of them", field="expiration")
    now = int(ctx.now.timestamp())
    expires = (
        _parse_timestamp(item["expiration"], "expiration")
        if item["expiration"]
        else now + item["ttl"]
        if item["ttl"]
        else 0
    )
    if expires and expires <= now:
        raise InvalidArgument("expiration is in the past", field="expiration")
    return min(expires or now + max_ttl, now + max_ttl) if max_ttl else expires


def _parse_timestamp(text: str, field: str) -> int:
    try:
        timestamp = datetime.fromisoformat(text)
        if timestamp.tzinfo is None:
            raise ValueError
        return int(timestamp.timestamp())
    except ValueError, OverflowError:
        raise InvalidArgument(f"{field} must be a time such as 2027-01-31T00:00:00Z", field=field) from None


async def _validate(work: _BatchContext, item: Mapping[str, Any]) -> dict[str, Any]:
    return {"valid": await (await work.tokens(item)).find(item["value"]) is not None}


async def _metadata(work: _BatchContext, item: Mapping[str, Any]) -> dict[str, Any]:
    record = await (await work.tokens(item)).find(item["value"])
    if record is None:
        raise InvalidArgument("the token does not exist or has expired", field="value")
    return {"metadata": record.metadata, "expiration_time": tokens.format_expiration(record.expires)}


async def _tokenized(work: _BatchContext, item: Mapping[str, Any]) -> dict[str, Any]:
    expirations, _ = await (await work.tokens(item)).of_value(item["value"])
    return {"tokenized": bool(expirations)}


def _select_expirations(item: Mapping[str, Any]) -> tuple[Callable[[int], bool], int | None]:
    """Return a test for the expiration times that a request selects, and the time if it selects exactly one."""
    first = item["min_expiration"]
    last = item["max_expiration"]
    expiration = item["expiration"]
    if bool(first) != bool(last) or (first and expiration):
        raise InvalidArgument("send expiration, or min_expiration and max_expiration", field="expiration")
    if first:
        earliest = _parse_timestamp(first, "min_expiration")
        latest = _parse_timestamp(last, "max_expiration")
        return lambda end: end != 0 and earliest <= end <= latest, None
    if expiration == "any":
        return lambda _: True, None
    exact = _parse_timestamp(expiration, "expiration") if expiration else 0
    return lambda end: end == exact, exact


async def _lookup(work: _BatchContext, item: Mapping[str, Any]) -> dict[str, Any]:
    store = await work.tokens(item)
    selects, exact = _select_expirations(item)
    expirations, more = await store.of_value(item["value"])
    if more and exact is not None:
        token = store.convergent_token(item["value"], exact)
        return {"tokens": [] if await store.find(token) is None else [token]}
    return {"tokens": [store.convergent_token(item["value"], end) for end in expirations if selects(end)]}


async def _remove_by_value(work: _BatchContext, item: Mapping[str, Any]) -> dict[str, Any]:
    store = await work.tokens(item)
    selects, exact = _select_expirations(item)
    kept, more = await store.remove_of_value(item["value"], selects)
    if exact == 0 and (kept or more):
        work.rejection = "tokens that have an expiration time were not deleted: repeat the request with expiration=any"
    if more and exact is not None and store.transformation.convergent:
        await store.remove(store.convergent_token(item["value"], exact))
        return {}
    if more:
        work.rejection = (
            f"a request examines at most {tokens.TOKENS_OF_VALUE_MAX:,} tokens of a value: the matching ones were"
            " deleted, but others may remain. To delete all tokens of the value, repeat the request with"
            " expiration=any until it succeeds. To delete only some convergent tokens, name one expiration"
            " time per request"
        )
    return {}


async def _remove(work: _BatchContext, item: Mapping[str, Any]) -> dict[str, Any]:
    await (await work.tokens(item)).remove(item["token"])
    return {}


encode = _batch_handler(ENCODE, _encode)
decode = _batch_handler(DECODE, _decode)
validate = _batch_handler(TOKEN, _validate)
metadata = _batch_handler(TOKEN, _metadata)
tokenized = _batch_handler(TOKEN, _tokenized)
lookup = _batch_handler(FIND, _lookup)
remove_by_value = _batch_handler(FIND, _remove_by_value)
remove = _batch_handler(REMOVE, _remove)
