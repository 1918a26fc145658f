"""Signs certificates and CSRs with remote private keys, such as keys in an HSM, which the library cannot
use directly."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

_BASES: tuple[Any, ...] = (ec.EllipticCurvePrivateKey, rsa.RSAPrivateKey)


async def signed(build: Callable[[Any], bytes], public: bytes, sign: Callable[[bytes], Awaitable[bytes]]) -> bytes:
    """Return the output of `build` for a private key that signs asynchronously.

    `build` is called twice and must sign the same data both times. public: the public key in DER.
    """
    key, asked = serialization.load_der_public_key(public), list[bytes]()

    def remember(data: bytes) -> bytes:
        asked.append(data)
        return b""

    build(_key(key, remember))
    signature = await sign(asked[0])

    def supply_signature(data: bytes) -> bytes:
        assert data == asked[0], "the second build must sign the same data"
        return signature

    return build(_key(key, supply_signature))


def _key(public: Any, sign: Callable[[bytes], bytes]) -> Any:
    """Return a stand-in private key. The library only checks its class and calls `sign` and `public_key`."""
    base = _BASES[isinstance(public, rsa.RSAPublicKey)]
    members: dict[str, Any] = dict.fromkeys(base.__abstractmethods__, _reject)
    members["public_key"] = lambda _: public
    members["sign"] = lambda _, data, *how: sign(data)  # noqa: ARG005
    members |= {name: getattr(public, name) for name in ("curve", "key_size") if hasattr(public, name)}
    return type("RemoteKey", (base,), members)()


def _reject(*_: Any, **__: Any) -> Any:
    raise TypeError("a remote key can only sign")
