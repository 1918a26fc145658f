"""One way to sign certificates, CSRs, CRLs and OCSP responses, wherever the private key is."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any, NamedTuple, Protocol

from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, padding

from holdfast.common.certificates import asn1
from holdfast.core.plugin.helpers.crypto import private_keys, remote_keys
from holdfast.core.plugin.helpers.crypto.jose import from_jws
from holdfast.core.plugin.internal.context import Compute, run_without_thread

Build = Callable[..., bytes]
"""A pure function whose last argument is a private key of the `cryptography` library.

It returns a signature, or a DER structure that ends with one. If it signs several times, only the last must be used.
"""

SignDigest = Callable[[str, bytes], Awaitable[bytes]]
"""Takes a JSON Web Algorithms name and a digest, and returns a signature as in JSON Web Signature."""


class Signer(Protocol):
    """A private key."""

    async def sign(self, build: Build, /, *args: Any, is_quick: bool = False) -> bytes:
        """Return `build(*args, key)`. The arguments must be hashable.

        is_quick: the call costs less than a switch to a thread.
        """
        ...


@dataclass(frozen=True, repr=False)
class StoredSigner:
    """A private key that Holdfast stores, as PKCS #8."""

    compute: Compute
    private: bytes

    async def sign(self, build: Build, /, *args: Any, is_quick: bool = False) -> bytes:
        """Implement `Signer`."""
        if is_quick:
            return await self.compute(run_without_thread, _build_with_key, self.private, build, *args)
        return await self.compute(_build_with_key, self.private, build, *args)


def _build_with_key(private: bytes, build: Build, *args: Any) -> bytes:
    return build(*args, private_keys.load(private))


@dataclass(frozen=True)
class RemoteSigner:
    """An RSA or ECDSA key in an HSM. public: its SubjectPublicKeyInfo.

    The library cannot wait for a signature. It therefore builds a draft with an empty one, which is then replaced.
    """

    compute: Compute
    public: bytes
    sign_digest: SignDigest

    async def sign(self, build: Build, /, *args: Any, is_quick: bool = False) -> bytes:
        """Implement `Signer`."""
        if is_quick:
            draft = await self.compute(run_without_thread, _build_draft, self.public, build, *args)
        else:
            draft = await self.compute(_build_draft, self.public, build, *args)
        signature = await self.sign_digest(draft.algorithm, draft.digest)
        if draft.algorithm.startswith("ES"):
            signature = from_jws(signature)
        return _insert_signature(draft.der, signature) if draft.der else signature


class _Draft(NamedTuple):
    """The result of a `Build` with an empty signature, and what the key must sign."""

    der: bytes
    algorithm: str
    digest: bytes


def _build_draft(public: bytes, build: Build, *args: Any) -> _Draft:
    requests: list[tuple[Any, ...]] = []

    def remember(*request: Any) -> bytes:
        requests.append(request)
        return b""

    der = build(*args, remote_keys.stand_in(serialization.load_der_public_key(public), remember))
    match requests[-1]:
        case data, ec.ECDSA(algorithm=hashes.HashAlgorithm() as hashed):
            family = "ES"
        case data, rsa_padding, hashed:
            family = "PS" if isinstance(rsa_padding, padding.PSS) else "RS"
        case _:
            raise TypeError("a remote key must be an RSA or ECDSA key")
    digest = hashes.Hash(hashed)
    digest.update(data)
    return _Draft(der, family + hashed.name.removeprefix("sha"), digest.finalize())


def _insert_signature(der: bytes, signature: bytes) -> bytes:
    """Replace the bit string with which a structure ends. That of an OCSP response is inside an octet string."""
    tag = der[0]
    if tag == asn1.BIT_STRING:
        return asn1.join(tag, b"\x00", signature)
    *others, last = asn1.split(der, tag)
    return asn1.join(tag, *others, _insert_signature(last, signature))
