"""The keys that verify JWTs: configured directly, or fetched from the configured URL and from nowhere else.

Fetched keys are stored in the mount. A login refetches them when they are stale or none verifies its JWT, at the
rate that `SharedFetch` allows.
"""

import asyncio
import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Annotated, Any

import jwt
import msgspec
import structlog
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import load_pem_public_key

from holdfast.auth.common import jwt_claims as claims
from holdfast.auth.common import observations
from holdfast.auth.common.http_client import check_http_url, check_url, fetch_json
from holdfast.auth.common.rejections import LoginRejected
from holdfast.common.certificates.x509_loading import load_pem_certificate
from holdfast.common.insecure import url_risks
from holdfast.core.outbound.fallbacks import FALLBACK_S_MAX, Fallback
from holdfast.core.outbound.shared_fetch import REUSE_S, SharedFetch
from holdfast.core.plugin import Boolean, HandlerContext, IfEmpty, Redacted, StorageView, Text, Texts
from holdfast.core.plugin.declared import Stored, no_effect
from holdfast.core.plugin.forms import JsonText, Password
from holdfast.core.plugin.presentation import LOGIN_ROLE, Format
from holdfast.core.plugin.records import decoded
from holdfast.proto.errors import InvalidArgument, Rejected, Unavailable, Unreachable

FRESH_S = 3600
"""How long fetched keys are used before they are refetched, in seconds."""

REFRESH_S = 60
"""How much longer they are used while that fetch is in progress, so that it does not delay the other logins."""

PEM_BYTES_MAX = 64 * 1024

_REDIRECTS_MAX = 3
_WHO = "the JWT issuer"
_WELL_KNOWN = "/.well-known/openid-configuration"

log = structlog.stdlib.get_logger(__name__)


class Config(Redacted, frozen=True, kw_only=True):
    """The key source (one of jwks_url, discovery_url, public_keys and jwks_pairs) and the OIDC client."""

    format: int = 1
    jwks_url: Annotated[str, Text("URL of the issuer's JWKS (RFC 7517). Set exactly one key source.")] = ""
    discovery_url: Annotated[
        str,
        Text("Issuer URL for OIDC discovery, without /.well-known/openid-configuration. Set exactly one key source."),
        Stored(parameter="oidc_discovery_url"),
    ] = ""
    public_keys: Annotated[
        tuple[str, ...],
        Texts(
            "PEM-encoded public keys that verify JWTs. Set exactly one key source.",
            value_format=Format.MULTILINE,
            if_empty=IfEmpty.NOTHING,
        ),
        Stored(parameter="jwt_validation_pubkeys"),
    ] = ()
    jwks_pairs: tuple[tuple[str, str], ...] = ()
    """The URLs of several key sets, each with its CAs."""
    ca_pem: str = ""
    """The CAs for jwks_url or discovery_url."""
    unused_ca_pem: str = ""
    """The CAs that were written for the other of the two."""
    bound_issuer: Annotated[str, Text("Required value of the iss claim.")] = ""
    algorithms: Annotated[
        tuple[str, ...],
        Texts("Allowed signing algorithms.", choices=claims.ALGORITHMS, if_empty=IfEmpty.EVERYTHING),
        Stored(parameter="jwt_supported_algs"),
    ] = ()
    default_role: Annotated[str, Text("Role to use if a login names none.", refers_to=LOGIN_ROLE)] = ""
    client_id: Annotated[str, Text("OAuth client ID for OIDC logins."), Stored(parameter="oidc_client_id")] = ""
    client_secret: Annotated[
        str, Password("OAuth client secret for OIDC logins."), Stored(parameter="oidc_client_secret")
    ] = ""
    oidc_response_mode: Annotated[
        str, Text("How the provider returns the result of a browser login.", choices=("query", "form_post"))
    ] = ""
    oidc_response_types: Annotated[
        tuple[str, ...],
        Texts(
            "What the provider returns: code (the default), or id_token with form_post.",
            choices=("code", "id_token"),
            if_empty=IfEmpty.NOTHING,
        ),
    ] = ()
    provider_config: Annotated[
        str, JsonText("Options for fetching groups from a provider: azure, gsuite, ibmisam or secureauth.", secret=True)
    ] = ""
    namespace_in_state: Annotated[bool, Boolean(no_effect("the callback's path or header names the namespace"))] = True
    unsupported_critical_cert_extensions: Annotated[
        tuple[str, ...],
        Texts(no_effect("a certificate with an unknown critical extension is rejected"), if_empty=IfEmpty.NOTHING),
    ] = ()
    state_key: bytes = b""
    """Encrypts the OIDC `state` parameter."""


class Fetched(msgspec.Struct, frozen=True, kw_only=True):
    """A JWKS (RFC 7517), and when it was fetched in Unix seconds."""

    format: int = 1
    keys: str
    at: int


class _Fetches:
    """This process's requests to the JWT or OIDC provider. A configuration change resets them."""

    bytes_max = 4 * PEM_BYTES_MAX
    """Lets `StorageView.parsed` cache this for a configuration that has a key or certificates."""

    def __init__(self, record: bytes | None) -> None:  # noqa: ARG002  (what `StorageView.parsed` gives)
        self.keys: dict[str, SharedFetch[str]] = {}
        self.discovery = SharedFetch[dict[str, Any]]("discovery")


async def fetch_discovery_document(ctx: HandlerContext, view: StorageView, config: Config) -> dict[str, Any]:
    """Return the provider's discovery document. Raises Unavailable."""
    fetches = await view.parsed("config", _Fetches)
    return await fetches.discovery.get(ctx.now, provider, config.discovery_url, config.ca_pem)


def check_discovered_url(url: object, name: str, discovery_url: str) -> str:
    """Return the URL that the provider supplied as `name`. Raises InvalidArgument.

    It may lack TLS only if the operator configured the provider without.
    """
    if not url:
        raise InvalidArgument(
            f"the provider's discovery document has no {name}: check the provider's configuration",
            field="oidc_discovery_url",
        )
    check = check_http_url if url_risks("oidc_discovery_url", discovery_url) else check_url
    try:
        return check(str(url), f"the provider's {name}")
    except InvalidArgument as error:
        raise InvalidArgument(error.message, field="oidc_discovery_url") from None


def fetch_jwks(jwks_url: str, discovery_url: str, ca_pem: str) -> str:
    """Fetch the JWKS as JSON. Blocks. Raises Unavailable, or InvalidArgument for an unusable document."""
    if discovery_url:
        jwks_url = check_discovered_url(provider(discovery_url, ca_pem).get("jwks_uri"), "jwks_uri", discovery_url)
    keys = fetch_json(_WHO, jwks_url, ca_pem, redirects=_REDIRECTS_MAX)
    try:
        key_set = _parse_key_set(json.dumps(keys))
    except ValueError:
        raise InvalidArgument("the JWKS at this URL contains no usable keys", field="jwks_url") from None
    if private := [str(key.key_id or "") for key in key_set if _is_private(key)]:
        advice = "anyone who reads these keys can sign JWTs, so they are not used: the issuer must replace them"
        log.warning("jwks_has_private_key", key_ids=private, message=advice)
    return json.dumps(keys)


def provider(discovery_url: str, ca_pem: str) -> dict[str, Any]:
    """Fetch the OIDC discovery document. Blocks. Raises Unavailable, or InvalidArgument for an unusable document."""
    document = fetch_json(_WHO, f"{discovery_url.rstrip('/')}{_WELL_KNOWN}", ca_pem, redirects=_REDIRECTS_MAX)
    if str(document.get("issuer", "")).rstrip("/") != discovery_url.rstrip("/"):
        raise InvalidArgument(
            "the issuer in the discovery document does not match oidc_discovery_url", field="oidc_discovery_url"
        )
    return document


@lru_cache(maxsize=64)
def parse(keys: str) -> Sequence[jwt.PyJWK]:
    """Return the signing keys of a JWKS, except those whose private half it reveals. Raises ValueError if it is
    malformed or all its keys are.
    """
    key_set = _parse_key_set(keys)
    revealed = [key.key.public_key() for key in key_set if _is_private(key)]
    return [key for key in key_set if key.public_key_use != "enc" and not _is_private(key) and key.key not in revealed]


def _is_private(key: jwt.PyJWK) -> bool:
    return hasattr(key.key, "private_bytes")


def _parse_key_set(keys: str) -> Sequence[jwt.PyJWK]:
    try:
        is_empty = json.loads(keys).get("keys", True) in (None, [])  # a new provider, which has not signed yet
        jwks = [] if is_empty else jwt.PyJWKSet.from_json(keys).keys
    except (jwt.PyJWTError, UnsupportedAlgorithm, TypeError, AttributeError) as error:
        raise ValueError("no keys") from error
    return [key for key in jwks if key.key_type != "oct"]


@lru_cache(maxsize=64)
def read_public_key(pem: str, field: str = "jwt_validation_pubkeys") -> Any:
    """Parse a PEM public key or certificate into a public key. Raises InvalidArgument."""
    try:
        encoded = pem.strip().encode()
        if b"BEGIN CERTIFICATE" in encoded:
            return load_pem_certificate(encoded).public_key()
        return load_pem_public_key(encoded)
    except ValueError, UnsupportedAlgorithm:
        raise InvalidArgument(
            f"an entry of {field} is not a PEM-encoded public key or certificate", field=field
        ) from None


async def verified_claims(
    ctx: HandlerContext, view: StorageView, config: Config, token: str, *, kept: str = "keys"
) -> Mapping[str, Any]:
    """Verify a JWT's signature and return its claims. kept: the storage path of fetched keys. Raises LoginRejected or
    Unavailable.
    """
    key_id = claims.read_header(token, "kid")
    keys = await keys_for(ctx, view, config, key_id, kept)
    try:
        return claims.verify_jwt(token, keys, config.algorithms)
    except LoginRejected:
        # The issuer may have replaced a key and kept its ID, or may not use key IDs.
        latest = await keys_for(ctx, view, config, key_id, kept, is_suspect=True)
        if latest == keys:
            raise
    return claims.verify_jwt(token, latest, config.algorithms)


async def keys_for(
    ctx: HandlerContext, view: StorageView, config: Config, key_id: str, kept: str = "keys", *, is_suspect: bool = False
) -> Sequence[Any]:
    """Return the candidate keys for a key ID, or all keys for "". kept: the storage path of fetched keys. Raises
    Unavailable if the keys cannot be fetched. is_suspect: the stored keys did not verify a signature.
    """
    if config.public_keys:
        return [read_public_key(pem) for pem in config.public_keys]
    if config.jwks_pairs:
        return await _keys_of_pairs(ctx, view, config, key_id, is_suspect=is_suspect)
    cached = await _load_fetched(view, kept)
    now = int(ctx.now.timestamp())
    chosen = _chosen(cached, key_id)
    age_s = FRESH_S if cached is None else now - cached.at
    fallback = Fallback("config", f"logins use cached signing keys that are over an hour old ({kept})")
    if age_s < FRESH_S:
        fallback.report_end()  # another process may have fetched them
        if age_s < REUSE_S or (chosen and not is_suspect):
            return chosen
    fetch = (await view.parsed("config", _Fetches)).keys.setdefault(kept, SharedFetch(kept))

    async def refresh() -> Sequence[Any]:
        keys = await fetch.get(ctx.now, fetch_jwks, config.jwks_url, config.discovery_url, config.ca_pem)
        fetched = Fetched(keys=keys, at=now)
        await observations.put(view, kept, msgspec.msgpack.encode(fetched), source="config")
        return _chosen(fetched, key_id)

    if not chosen or age_s >= FRESH_S + FALLBACK_S_MAX:
        return await refresh()
    if age_s < FRESH_S:
        with suppress(Unreachable, Rejected):  # the stored keys are current, and have rejected the JWT
            return await refresh()
        return chosen
    if fetch.is_running and not is_suspect:  # only one login waits for a slow server
        if isinstance(fetch.previous_error, Unreachable):
            fallback.report_use(fetch.previous_error.message)
            return chosen
        if fetch.previous_error is None and age_s < FRESH_S + REFRESH_S:
            return chosen
    with fallback.if_unreachable():
        return await refresh()
    return chosen


async def _keys_of_pairs(
    ctx: HandlerContext, view: StorageView, config: Config, key_id: str, *, is_suspect: bool
) -> Sequence[Any]:
    """Return the candidate keys of the key sets. One that is unavailable affects only the logins that may need it."""
    sources = {f"keys-{index}": pair for index, pair in enumerate(config.jwks_pairs)}
    with_key = [path for path in sources if is_suspect or _chosen(await _load_fetched(view, path), key_id)]
    others = [path for path in sources if path not in with_key]

    async def read(path: str) -> Sequence[Any]:
        url, ca_pem = sources[path]
        return await keys_for(ctx, view, Config(jwks_url=url, ca_pem=ca_pem), key_id, path, is_suspect=is_suspect)

    keys: list[Any] = []
    failure = None
    for paths in (with_key, others):
        # In sequence, the timeouts of two servers would use up the request's deadline.
        for result in await asyncio.gather(*map(read, paths), return_exceptions=True):
            if isinstance(result, Unavailable):
                failure = result
            elif isinstance(result, BaseException):
                raise result
            else:
                keys += result
        if keys:
            return keys
    if failure:
        raise failure
    return keys


async def _load_fetched(view: StorageView, path: str) -> Fetched | None:
    return decoded(Fetched, await observations.get(view, path, source="config"))


def _chosen(cached: Fetched | None, key_id: str) -> Sequence[Any]:
    if cached is None:
        return []
    return [key.key for key in parse(cached.keys) if not key_id or key.key_id in (key_id, None)]
