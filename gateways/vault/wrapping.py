"""The other ways in which Vault's clients present a wrapping token. Pure."""

from __future__ import annotations

import base64
import re

import msgspec

from holdfast.gateways.common.call import Call
from holdfast.gateways.vault.requests import VaultRequest

_JWT = re.compile(r"eyJ[\w-]{1,256}\.([\w-]{1,2048})\.[\w-]+", re.ASCII)


class _Claims(msgspec.Struct):
    jti: str
    type: str


def with_wrapping_token(request: VaultRequest, call: Call) -> tuple[VaultRequest, Call]:
    """Return a request to `sys/wrapping/` with its wrapping token in the form and the place that the core expects."""
    if not request.path.startswith("sys/wrapping/") or request.path == "sys/wrapping/wrap":
        return request, call
    call, token = msgspec.structs.replace(call, token=_plain_token(call.token)), request.data.get("token")
    if not token and request.path == "sys/wrapping/lookup":
        token = call.token
    if token and isinstance(token, str):
        request = msgspec.structs.replace(request, data={**request.data, "token": _plain_token(token)})
    return request, call


def _plain_token(token: str) -> str:
    """Return the token inside a wrapping token in JWT format, which Vault issued before an import.

    The signature is not verified: the claim is itself the secret, and anyone who knows it can send it directly.
    """
    if (match := _JWT.fullmatch(token)) is None:
        return token
    try:
        claims = msgspec.json.decode(base64.urlsafe_b64decode(match[1] + "=="), type=_Claims)
    except (ValueError, msgspec.DecodeError, RecursionError):
        return token
    return claims.jti if claims.type == "wrapping" else token
