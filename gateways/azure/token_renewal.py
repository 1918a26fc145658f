"""Makes a client replace a cached token that is no longer valid, as after a restore or a failover. Pure."""

import base64
from collections.abc import Callable, Sequence

import msgspec

from holdfast.gateways.azure.config import VaultHost
from holdfast.gateways.azure.errors import challenge
from holdfast.gateways.azure.managed_identity import is_jwt
from holdfast.gateways.azure.requests import bearer_of, header

_CLAIMS = base64.b64encode(b'{"access_token":{"nbf":{"essential":true,"value":"0"}}}')


def choose_challenge(
    vault_host: VaultHost, headers: Sequence[tuple[bytes, bytes]], random_bytes: Callable[[int], bytes]
) -> tuple[bytes, bytes]:
    """Return the WWW-Authenticate header for a request that is not authenticated.

    Clients answer an ordinary challenge from their token cache, and bypass it if the challenge requests claims. Java's
    uses it even then, so it is also given a resource that is not in its cache. The token endpoint ignores both. A
    managed identity's resource is its JWT's audience, and must not change.
    """
    token = bearer_of(headers)
    if not token:
        return challenge(vault_host)
    if "azsdk-java-" in header(headers, b"user-agent") and not is_jwt(token):
        vault_host = msgspec.structs.replace(vault_host, resource=f"{vault_host.resource}/{random_bytes(8).hex()}")
    name, value = challenge(vault_host)
    return name, value + b', error="insufficient_claims", claims="%b"' % _CLAIMS
