"""Signs certificates and CSRs with remote private keys, such as keys in an HSM, which the library cannot
use directly."""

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

    def remember(data: bytes, *_: Any) -> bytes:
        asked.append(data)
        return b""

    build(stand_in(key, remember))
    signature = await sign(asked[0])

    def supply_signature(data: bytes, *_: Any) -> bytes:
        assert data == asked[0], "the second build must sign the same data"
        return signature

    return build(stand_in(key, supply_signature))


def stand_in(public: Any, sign: Callable[..., bytes]) -> Any:
    """Return a stand-in private key. The library only checks its class and calls `sign` and `public_key`."""
    base = _BASES[isinstance(public, rsa.RSAPublicKey)]
    members: dict[str, Any] = dict.fromkeys(base.__abstractmethods__, _reject)
    members["public_key"] = lambda _: public
    members["sign"] = lambda _, *request: sign(*request)
    members |= {name: getattr(public, name) for name in ("curve", "key_size") if hasattr(public, name)}
    return type("RemoteKey", (base,), members)()


def _reject(*_: Any, **__: Any) -> Any:
    raise TypeError("a remote key can only sign")
