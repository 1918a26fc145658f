"""Private keys that are elsewhere, such as in a hardware security module, for what the library signs with its own kind
of keys: certificates, and requests for them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

_BASES: tuple[Any, ...] = (ec.EllipticCurvePrivateKey, rsa.RSAPrivateKey)


async def signed(build: Callable[[Any], bytes], public: bytes, sign: Callable[[bytes], Awaitable[bytes]]) -> bytes:
    """What `build` makes with a private key whose `sign` waits for an answer. It is called twice, and has to ask for a
    signature of the same data each time. public: the key's public half, in DER."""
    key, asked = serialization.load_der_public_key(public), list[bytes]()

    def remember(data: bytes) -> bytes:
        asked.append(data)
        return b""

    build(_key(key, remember))
    signature = await sign(asked[0])

    def give(data: bytes) -> bytes:
        assert data == asked[0], "it is built anew from the same"
        return signature

    return build(_key(key, give))


def _key(public: Any, sign: Callable[[bytes], bytes]) -> Any:
    """What the library takes for a private key: it looks at the class, and calls `sign` and `public_key`."""
    base = _BASES[isinstance(public, rsa.RSAPublicKey)]
    members: dict[str, Any] = dict.fromkeys(base.__abstractmethods__, _refuse)
    members["public_key"] = lambda _: public
    members["sign"] = lambda _, data, *how: sign(data)  # noqa: ARG005
    members |= {name: getattr(public, name) for name in ("curve", "key_size") if hasattr(public, name)}
    return type("RemoteKey", (base,), members)()


def _refuse(*_: Any, **__: Any) -> Any:
    raise TypeError("this key is elsewhere")
