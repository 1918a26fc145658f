"""Tokens that stand for values. What a token stands for is encrypted under a key that comes of the token itself: all
that is stored gives no value to whoever lacks the token."""

from __future__ import annotations

import hmac
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.helpers.due_index import due_at
from holdfast.core.plugin.records import find, save
from holdfast.engines.transform.records import Key, Transformation
from holdfast.proto.errors import Corruption, InvalidArgument

_DIGITS = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz"
_TOKEN_BYTES = 32

TOKENS_OF_VALUE_MAX = 1000


class Token(msgspec.Struct, frozen=True, kw_only=True):
    """expires: a Unix time; 0 for never. value: encrypted. mark: of the value, under which it is known, too."""

    format: int = 1
    value: bytes
    mark: str
    expires: int = 0
    metadata: dict[str, str] = {}


@dataclass(frozen=True)
class Tokens:
    """Those of a transformation."""

    ctx: HandlerContext
    view: StorageView
    name: str
    transformation: Transformation
    key: Key

    async def make(self, value: str, expires: int, metadata: Mapping[str, str]) -> str:
        """A token for a value: a new one, or where the transformation is convergent, the one that it has."""
        known = self._mark("value", value)
        token = self._convergent(value, expires) if self.transformation.convergent else self.ctx.random_bytes(32)
        text = _text(token)
        mark = self._mark("token", text)
        found = await find(self.view, self._path(mark), Token) if self.transformation.convergent else None
        if found is not None and found.metadata == metadata:
            return text  # nothing changes, so that any node can say so
        nonce = self.ctx.random_bytes(12)
        sealed = nonce + AESGCM(self._derived("seal", text)).encrypt(nonce, value.encode(), mark.encode())
        save(self.view, self._path(mark), Token(value=sealed, mark=known, expires=expires, metadata=dict(metadata)))
        self.view.put(f"value/{self.name}/{known}/{mark}", str(expires).encode())
        if expires:
            self.view.put(due_at(expires, "token", f"{self.name}/{mark}"), b"1")
        return text

    async def find(self, token: str) -> Token | None:
        """What is stored of a token that has not ended."""
        found = await find(self.view, self._path(self._mark("token", token)), Token)
        return None if found is None or self._ended(found.expires) else found

    async def value(self, token: str) -> str:
        """What a token stands for. Raises InvalidArgument."""
        found = await self.find(token)
        if found is None:
            raise InvalidArgument("the token does not exist or has expired", field="value")
        key, mark = self._derived("seal", token), self._mark("token", token)
        try:
            return AESGCM(key).decrypt(found.value[:12], found.value[12:], mark.encode()).decode()
        except (InvalidTag, ValueError):
            raise Corruption("a token's value cannot be decrypted: restore this node from its peers") from None

    async def of_value(self, value: str) -> Sequence[int]:
        """When the tokens end that a value has; 0 for never."""
        known = f"value/{self.name}/{self._mark('value', value)}"
        ends = [await self.view.get(f"{known}/{one}") for one in await self.view.list(known, limit=TOKENS_OF_VALUE_MAX)]
        return sorted({int(end) for end in ends if end is not None and not self._ended(int(end))})

    def known(self, value: str, expires: int) -> str:
        """The token that a value has until then, by a convergent transformation. Raises InvalidArgument."""
        if not self.transformation.convergent:
            raise InvalidArgument("only a convergent transformation can look up the tokens of a value", field="value")
        return _text(self._convergent(value, expires))

    async def remove(self, token: str) -> None:
        """Forget a token, if it is there."""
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
    """Forget what is stored of a token."""
    found = await find(view, f"token/{name}/{mark}", Token)
    if found is not None:
        view.delete(f"token/{name}/{mark}")
        view.delete(f"value/{name}/{found.mark}/{mark}")


def shown(expires: int) -> str | None:
    """When a token ends, for people."""
    return datetime.fromtimestamp(expires, UTC).isoformat().replace("+00:00", "Z") if expires else None


def _text(token: bytes) -> str:
    number, found = int.from_bytes(token[:_TOKEN_BYTES]), []
    for _ in range(44):  # as many digits as 32 bytes may need
        number, digit = divmod(number, len(_DIGITS))
        found.append(_DIGITS[digit])
    return "".join(found)
