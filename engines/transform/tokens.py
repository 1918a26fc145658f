"""Tokenization. Each value is encrypted with a key derived from its token, so the stored records reveal no value
without the token.
"""

import hmac
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.bad_records import BadRecord, undecodable
from holdfast.core.plugin.helpers.due_index import due_at
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.records import find, save
from holdfast.engines.transform.records import Key, Transformation
from holdfast.proto.errors import InvalidArgument

_DIGITS = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz"
_TOKEN_BYTES = 32

TOKENS_OF_VALUE_MAX = 1000
"""The maximum number of a value's tokens that one request examines."""


class Token(msgspec.Struct, frozen=True, kw_only=True):
    """The stored record of a token.

    value: the encrypted value.
    mark: the keyed hash of the value, under which the token is also indexed.
    expires: a Unix time, or 0 for never.
    """

    format: int = 1
    value: bytes
    mark: str
    expires: int = 0
    metadata: dict[str, str] = {}


@dataclass(frozen=True)
class TokenStore:
    """The token store of one transformation."""

    ctx: HandlerContext
    view: StorageView
    name: str
    transformation: Transformation
    key: Key

    async def make(self, value: str, expires: int, metadata: Mapping[str, str]) -> str:
        """Create a token for a value. A convergent transformation returns the existing token, if there is one."""
        value_hash = self._mark("value", value)
        token = self._convergent(value, expires) if self.transformation.convergent else self.ctx.random_bytes(32)
        text = _encode_base58(token)
        mark = self._mark("token", text)
        existing = await find(self.view, self._path(mark), Token) if self.transformation.convergent else None
        if existing is not None and existing.metadata == metadata:
            return text  # no write is needed, so any node can respond
        nonce = self.ctx.random_bytes(12)
        ciphertext = nonce + AESGCM(self._derived("seal", text)).encrypt(nonce, value.encode(), mark.encode())
        save(
            self.view,
            self._path(mark),
            Token(value=ciphertext, mark=value_hash, expires=expires, metadata=dict(metadata)),
        )
        self.view.put(f"value/{self.name}/{value_hash}/{mark}", str(expires).encode())
        if expires:
            self.view.put(due_at(expires, "token", f"{self.name}/{mark}"), b"1")
        return text

    async def find(self, token: str) -> Token | None:
        """Return a token's record, or None if the token does not exist or has expired."""
        record = await find(self.view, self._path(self._mark("token", token)), Token)
        return None if record is None or self._ended(record.expires) else record

    async def value(self, token: str) -> str:
        """Return a token's value. Raise InvalidArgument if the token does not exist or has expired."""
        record = await self.find(token)
        if record is None:
            raise InvalidArgument("the token does not exist or has expired", field="value")
        key, mark = self._derived("seal", token), self._mark("token", token)
        try:
            return AESGCM(key).decrypt(record.value[:12], record.value[12:], mark.encode()).decode()
        except InvalidTag, ValueError:
            raise BadRecord("a token's value cannot be decrypted", record.value) from None

    async def of_value(self, value: str) -> tuple[Sequence[int], bool]:
        """Return the expiration times of a value's unexpired tokens (0 means never), and whether some of its tokens
        were not examined.
        """
        entries, more = await self._read_index(value)
        return sorted({end for end in entries.values() if not self._ended(end)}), more

    async def remove_of_value(self, value: str, selects: Callable[[int], bool]) -> tuple[int, bool]:
        """Delete a value's tokens by their expiration times.

        Return how many unexpired tokens were kept, and whether some tokens were not examined.
        """
        entries, more = await self._read_index(value)
        kept = 0
        async for mark, end in paced(entries.items()):
            if selects(end):
                await remove(self.view, self.name, mark)
            elif not self._ended(end):
                kept += 1
        return kept, more

    async def _read_index(self, value: str) -> tuple[dict[str, int], bool]:
        """Return the expiration time for the hash of each of a value's tokens, and whether there are more."""
        folder = f"value/{self.name}/{self._mark('value', value)}"
        marks = await self.view.list(folder, limit=TOKENS_OF_VALUE_MAX + 1)
        stored = {mark: _expiration(await self.view.get(f"{folder}/{mark}")) for mark in marks[:TOKENS_OF_VALUE_MAX]}
        return {mark: end for mark, end in stored.items() if end is not None}, len(marks) > TOKENS_OF_VALUE_MAX

    def convergent_token(self, value: str, expires: int) -> str:
        """Derive the convergent token of a value and expiration. Raise InvalidArgument for other transformations."""
        if not self.transformation.convergent:
            raise InvalidArgument("only a convergent transformation can look up the tokens of a value", field="value")
        return _encode_base58(self._convergent(value, expires))

    async def remove(self, token: str) -> None:
        """Delete a token, if it exists."""
        await remove(self.view, self.name, self._mark("token", token))

    def _ended(self, expires: int) -> bool:
        return 0 < expires <= self.ctx.now.timestamp()

    def _path(self, mark: str) -> str:
        return f"token/{self.name}/{mark}"

    def _convergent(self, value: str, expires: int) -> bytes:
        return self._derived("convergent", f"{expires}:{value}")

    def _mark(self, what: str, text: str) -> str:
        return self._derived(f"mark of {what}", text).hex()[:48]

    def _derived(self, purpose: str, text: str) -> bytes:
        return hmac.digest(self.key.secret, f"{purpose}\0{text}".encode(errors="surrogatepass"), "sha256")


async def remove(view: StorageView, name: str, mark: str) -> None:
    """Delete a token's record and its entry in the value index."""
    record = await find(view, f"token/{name}/{mark}", Token)
    if record is not None:
        view.delete(f"token/{name}/{mark}")
        view.delete(f"value/{name}/{record.mark}/{mark}")


def format_expiration(expires: int) -> str | None:
    """Format an expiration time as RFC 3339, or return None if the token never expires."""
    return datetime.fromtimestamp(expires, UTC).isoformat().replace("+00:00", "Z") if expires else None


def _encode_base58(token: bytes) -> str:
    number, characters = int.from_bytes(token[:_TOKEN_BYTES]), []
    for _ in range(44):  # as many digits as 32 bytes may need
        number, digit = divmod(number, len(_DIGITS))
        characters.append(_DIGITS[digit])
    return "".join(characters)


def _expiration(record: bytes | None) -> int | None:
    if record is not None and not record.isdigit():
        raise undecodable("the index of a value's tokens", record)
    return None if record is None else int(record)
