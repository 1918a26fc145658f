"""Generates, rotates and publishes signing keys, and signs and verifies JWTs (RFC 7517 to 7519)."""

import re
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from typing import Any

import jwt
import msgspec
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from holdfast.core.identity.directory import new_id
from holdfast.core.identity.oidc.records import Key, SigningKey
from holdfast.core.plugin import Generate
from holdfast.core.plugin.helpers.crypto.private_keys import load

_CURVES: dict[str, Any] = {"ES256": ec.SECP256R1, "ES384": ec.SECP384R1, "ES512": ec.SECP521R1}

_BAD_SIGNATURE = "unable to validate the token signature"

ALGORITHMS = ("RS256", "RS384", "RS512", *_CURVES, "EdDSA")


def new_private_key(algorithm: str) -> bytes:
    """Generate a private key in PKCS #8 DER. An RSA key takes about 0.1 s."""
    key: Any
    if algorithm.startswith("RS"):
        key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
    elif algorithm in _CURVES:
        key = ec.generate_private_key(_CURVES[algorithm]())
    else:
        key = ed25519.Ed25519PrivateKey.generate()
    encoded: bytes = key.private_bytes(
        serialization.Encoding.DER, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return encoded


async def create_key(generate: Generate, random_bytes: Callable[[int], bytes], now: datetime, **settings: Any) -> Key:
    """Generate a named key with these settings."""
    private = [await generate(new_private_key, settings["algorithm"]) for _ in range(2)]
    present, following = (SigningKey(id=new_id(random_bytes), private=signing_key) for signing_key in private)
    return Key(**settings, present=present, next=following, rotated=now)


async def rotate(
    key: Key, generate: Generate, random_bytes: Callable[[int], bytes], now: datetime, until: datetime
) -> Key:
    """Return the rotated key: the next key signs, and the previous one stays published until `until`."""
    last = msgspec.structs.replace(key.present, until=until)
    following = SigningKey(id=new_id(random_bytes), private=await generate(new_private_key, key.algorithm))
    return msgspec.structs.replace(key, present=key.next, next=following, past=(*valid(key, now), last), rotated=now)


async def change_algorithm(
    key: Key, algorithm: str, generate: Generate, random_bytes: Callable[[int], bytes], now: datetime, until: datetime
) -> Key:
    """Return the key with new key pairs for another algorithm. The current one stays published until `until`."""
    settings = {name: getattr(key, name) for name in ("rotation_s", "verification_s", "allowed")}
    changed = await create_key(generate, random_bytes, now, algorithm=algorithm, **settings)
    last = msgspec.structs.replace(key.present, until=until)
    past = (msgspec.structs.replace(old, algorithm=old.algorithm or key.algorithm) for old in (*valid(key, now), last))
    return msgspec.structs.replace(changed, past=tuple(past))


def valid(key: Key, now: datetime) -> tuple[SigningKey, ...]:
    """Return the retired keys that are still published."""
    return tuple(signing_key for signing_key in key.past if signing_key.until is not None and signing_key.until > now)


def sign(key: Key, claims: Mapping[str, Any]) -> str:
    """Return a JWT with these claims, signed by the current key."""
    private = load(key.present.private)
    return jwt.encode(dict(claims), jwt.Key.load(private, key.algorithm), headers={"kid": key.present.id})


def _public_key(signing_key: SigningKey) -> Any:
    if signing_key.public:
        return serialization.load_der_public_key(signing_key.public)
    return load(signing_key.private).public_key()


def to_jwks(keys: Sequence[Key], now: datetime) -> dict[str, Any]:
    """Return the public keys as a JWKS."""
    jwks: list[dict[str, Any]] = []
    algorithms = jwt.algorithms.get_default_algorithms()
    for key in keys:
        for signing_key in (key.present, key.next, *valid(key, now)):
            public = _public_key(signing_key)
            algorithm = signing_key.algorithm or key.algorithm
            codec: Any = algorithms[algorithm]
            jwk = codec.to_jwk(public, as_dict=True)
            jwk.pop("key_ops", None)
            jwks.append({**jwk, "kid": signing_key.id, "use": "sig", "alg": algorithm})
    return {"keys": jwks}


class InvalidToken(Exception):
    """A JWT is not valid. The message begins with Vault's phrase for the step that failed."""


def _check_encoding(token: str) -> None:
    """Raise InvalidToken unless a token consists of three parts in base64url."""
    parts = [part.rstrip("=") for part in "".join(token.split()).split(".")]
    if len(parts) != 3:
        raise InvalidToken("error parsing token: go-jose/go-jose: compact JWS format must have three parts")
    for part in parts:
        illegal = re.search("[^A-Za-z0-9_-]", part)
        if illegal or len(part) % 4 == 1:
            offset = illegal.start() if illegal else len(part) - 1
            raise InvalidToken(f"error parsing token: illegal base64 data at input byte {offset}")


def verify(keys: Sequence[Key], token: str, now: datetime, **wanted: Any) -> dict[str, Any]:
    """Return the claims of a current JWT that one of the keys signed. Raises InvalidToken.

    wanted: arguments for `jwt.decode`, such as the expected `audience`.
    """
    _check_encoding(token)
    try:
        key_id = jwt.get_unverified_header(token).get("kid")
    except jwt.InvalidTokenError:
        raise InvalidToken("error parsing token: it is not a JWT") from None
    signers = ((key, one) for key in keys for one in (key.present, *valid(key, now)) if one.id == key_id)
    key, signing_key = next(signers, (None, None))
    if key is None or signing_key is None:
        raise InvalidToken(_BAD_SIGNATURE)
    options: Any = {f"verify_{claim}": False for claim in ("exp", "iat", "jti", "nbf")}
    options["verify_aud"] = "audience" in wanted
    try:
        public = jwt.Key.load(_public_key(signing_key), signing_key.algorithm or key.algorithm)
        claims: dict[str, Any] = jwt.decode(token, public, options=options, **wanted)
    except jwt.InvalidAudienceError, jwt.InvalidIssuerError:
        raise InvalidToken("error validating claims: the token has another audience or issuer") from None
    except jwt.InvalidTokenError, jwt.InvalidKeyError:
        raise InvalidToken(_BAD_SIGNATURE) from None
    not_before = claims.get("nbf", 0)  # a template can set it to any value
    if not (isinstance(not_before, int | float) and not_before <= now.timestamp() < claims.get("exp", 0)):
        raise InvalidToken("error validating claims: the token is expired or not valid yet")
    return claims
