"""The keys that tokens are signed with: given by the configuration, or fetched from where it points and nowhere else.

Fetched keys are kept with the mount. A login fetches them anew when they are old, or when a token names another key,
as seldom as `ThrottledCall` does.
"""

from __future__ import annotations

import json
from base64 import urlsafe_b64decode
from collections import defaultdict
from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Any

import jwt
import msgspec
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import load_pem_public_key
from cryptography.x509 import load_pem_x509_certificate

from holdfast.auth.common import jwt_claims as claims
from holdfast.auth.common.http_client import RETRY_S, ThrottledCall, ask, check_url
from holdfast.auth.common.rejections import Refused
from holdfast.core.plugin import HandlerContext, Redacted, StorageView
from holdfast.core.plugin.records import find
from holdfast.proto.errors import InvalidArgument, Unavailable

FRESH_S = 3600
"""How long fetched keys are used without asking again, in seconds."""

_WHO = "whoever signs the tokens"
_WELL_KNOWN = "/.well-known/openid-configuration"


class Config(Redacted, frozen=True, kw_only=True):
    """Where keys come from: one of jwks_url, discovery_url and public_keys (PEM). ca_pem: whom to trust in asking.
    client_id, client_secret: what the provider knows this method by; state_key: seals what browsers carry."""

    format: int = 1
    jwks_url: str = ""
    discovery_url: str = ""
    ca_pem: str = ""
    public_keys: tuple[str, ...] = ()
    bound_issuer: str = ""
    algorithms: tuple[str, ...] = ()
    default_role: str = ""
    client_id: str = ""
    client_secret: str = ""
    state_key: bytes = b""


class Fetched(msgspec.Struct, frozen=True, kw_only=True):
    """A set of keys (RFC 7517) as it came, and when (Unix time)."""

    format: int = 1
    keys: str
    at: int


class Asking:
    """What this node asks of where a configuration points, until that changes."""

    def __init__(self, record: bytes | None) -> None:  # noqa: ARG002  (what `StorageView.parsed` gives)
        self.keys: defaultdict[str, ThrottledCall] = defaultdict(ThrottledCall)
        self.provider = ThrottledCall()


async def described(ctx: HandlerContext, view: StorageView, config: Config) -> dict[str, Any]:
    """See `provider`. Raises Unavailable."""
    asking = await view.parsed("config", Asking)
    found: dict[str, Any] = await asking.provider(ctx, provider, config.discovery_url, config.ca_pem)
    return found


def fetched_from(jwks_url: str, discovery_url: str, ca_pem: str) -> str:
    """The keys, as JSON. Blocks. Raises Unavailable, and InvalidArgument for what no such server says."""
    if discovery_url:
        jwks_url = str(provider(discovery_url, ca_pem).get("jwks_uri", ""))
    keys = ask(_WHO, check_url(jwks_url, "jwks_url"), ca_pem)
    try:
        parse(json.dumps(keys))
    except ValueError:
        raise InvalidArgument("there are no keys at that URL that can be used", field="jwks_url") from None
    return json.dumps(keys)


def provider(discovery_url: str, ca_pem: str) -> dict[str, Any]:
    """What a provider says of itself. Blocks. Raises as `fetched_from`."""
    found = ask(_WHO, f"{discovery_url.rstrip('/')}{_WELL_KNOWN}", ca_pem)
    if str(found.get("issuer", "")).rstrip("/") != discovery_url.rstrip("/"):
        raise InvalidArgument("the provider calls itself by another URL", field="oidc_discovery_url")
    return found


@lru_cache(maxsize=64)
def parse(keys: str) -> Sequence[jwt.PyJWK]:
    """The keys of a set that can check a signature. Raises ValueError when there are none."""
    try:
        found = jwt.PyJWKSet.from_json(keys).keys
    except (jwt.PyJWTError, UnsupportedAlgorithm, TypeError, AttributeError) as error:
        raise ValueError("no keys") from error
    return [key for key in found if key.key_type != "oct" and key.public_key_use in (None, "sig")]


@lru_cache(maxsize=64)
def read_public_key(pem: str) -> Any:
    """A public key, or that of a certificate. Raises InvalidArgument."""
    try:
        encoded = pem.strip().encode()
        if b"BEGIN CERTIFICATE" in encoded:
            return load_pem_x509_certificate(encoded).public_key()
        return load_pem_public_key(encoded)
    except (ValueError, UnsupportedAlgorithm):
        raise InvalidArgument(
            "jwt_validation_pubkeys holds no PEM of a public key", field="jwt_validation_pubkeys"
        ) from None


async def verified_claims(
    ctx: HandlerContext, view: StorageView, config: Config, token: str, *, kept: str = "keys"
) -> Mapping[str, Any]:
    """What a token says that somebody trusted has signed. kept: where fetched keys are stored. Raises Refused, and
    Unavailable."""
    return claims.verified(token, await keys_for(ctx, view, config, _key_id(token), kept), config.algorithms)


def _key_id(token: str) -> str:
    """The key that a token names; "" for none. The rest of the token is read once, with the keys. Raises Refused."""
    try:
        key_id = json.loads(urlsafe_b64decode(token.partition(".")[0] + "==")).get("kid", "")
    except (ValueError, AttributeError, RecursionError):
        raise Refused("it is no token that can be read") from None
    return key_id if isinstance(key_id, str) else ""


async def keys_for(
    ctx: HandlerContext, view: StorageView, config: Config, key_id: str, kept: str = "keys"
) -> Sequence[Any]:
    """The keys that may have signed a token which names `key_id`; "" for one that names none. kept: see
    `verified_claims`. Raises Unavailable when they cannot be had."""
    if config.public_keys:
        return [read_public_key(pem) for pem in config.public_keys]
    known, now = await find(view, kept, Fetched), int(ctx.now.timestamp())
    chosen = _chosen(known, key_id)
    age_s = FRESH_S if known is None else now - known.at
    if age_s >= FRESH_S or (not chosen and age_s >= RETRY_S):
        asking = await view.parsed("config", Asking)
        asked = asking.keys[kept]
        if chosen and asked.busy:
            return chosen  # one login that waits for a server that is slow is enough
        try:
            keys = await asked(ctx, fetched_from, config.jwks_url, config.discovery_url, config.ca_pem)
        except Unavailable:
            if not chosen:
                raise
            return chosen  # the keys of before are better than no login
        known = Fetched(keys=keys, at=now)
        view.put(kept, msgspec.msgpack.encode(known))
        chosen = _chosen(known, key_id)
    return chosen


def _chosen(known: Fetched | None, key_id: str) -> Sequence[Any]:
    if known is None:
        return []
    return [key.key for key in parse(known.keys) if not key_id or key.key_id in (key_id, None)]
