"""The other ways in which Vault's clients present a wrapping token. Pure."""

import re

import msgspec

from holdfast.common.unpadded_base64 import decode_unpadded
from holdfast.core.mounts.resolved_route import Routes
from holdfast.gateways.common.call import Call
from holdfast.gateways.vault.requests import VaultRequest

TAKES_WRAPPING_TOKEN = Routes("sys: wrapping/lookup wrapping/rewrap wrapping/unwrap")
UNWRAP = Routes("sys: wrapping/unwrap")
_LOOKUP = Routes("sys: wrapping/lookup")
_NAMES_TOKEN = Routes("auth/token: lookup revoke revoke-orphan")

_JWT = re.compile(r"eyJ[\w-]{1,256}\.([\w-]{1,2048})\.[\w-]+", re.ASCII)


class _Claims(msgspec.Struct):
    jti: str
    type: str


def with_wrapping_token(request: VaultRequest, call: Call) -> tuple[VaultRequest, Call]:
    """Return a request with its wrapping token in the form and the place that the core expects."""
    if request.route in TAKES_WRAPPING_TOKEN:
        call = msgspec.structs.replace(call, token=_plain_token(call.token))
    elif request.route not in _NAMES_TOKEN:
        return request, call
    token = request.data.get("token")
    if not token and request.route in _LOOKUP:
        token = call.token
    if token and isinstance(token, str):
        request = msgspec.structs.replace(request, data={**request.data, "token": _plain_token(token)})
    return request, call


def _plain_token(token: str) -> str:
    """Return the token inside a wrapping token in JWT format, which Vault issued before an import.

    The signature is not verified: the claim is itself the secret, and anyone who knows it can send it directly.
    """
    if (match := _JWT.fullmatch(token.strip())) is None:
        return token
    try:
        claims = msgspec.json.decode(decode_unpadded(match[1], strict=False), type=_Claims)
    except ValueError, msgspec.DecodeError, RecursionError:
        return token
    return claims.jti if claims.type == "wrapping" else token
