"""Accepts the JWT of a managed identity as a bearer token, by logging in with it for each request.

Nothing is cached, so every check of a login applies to every request (`auth/jwt/bearer.py`).
"""

import re

import msgspec

from holdfast.core.request import BEARER_LOGINS, Operation
from holdfast.gateways.azure.config import AzureConfig
from holdfast.gateways.azure.vault import Handle
from holdfast.gateways.common.call import Call, request_of
from holdfast.proto.errors import NotFound, PermissionDenied, Unauthenticated

_JWT = re.compile(r"ey[\w-]+\.[\w-]+\.[\w-]+")


def is_jwt(token: str) -> bool:
    """Return whether a bearer token has the form of a signed JWT, which no token of Holdfast has."""
    return _JWT.fullmatch(token) is not None


async def exchange_jwt(handle: Handle, places: AzureConfig, call: Call) -> Call:
    """Return the call with a Holdfast token in place of its JWT, if it has one. Raises as `Core.handle`."""
    if not is_jwt(call.token):
        return call
    mount = f"auth/{places.jwt}"
    anonymous = msgspec.structs.replace(call, token="")
    data = {"jwt": call.token, "role": "config/bearer"}
    try:
        response = await handle(request_of(anonymous, Operation.UPDATE, f"{mount}/login", data, needs=BEARER_LOGINS))
    except Unauthenticated, NotFound:
        raise Unauthenticated(
            f"the JWT is expired, is not signed by a trusted issuer, or matches no role in {mount}/config/bearer:"
            f" an operator can see the reason at {mount}/explain/ROLE"
        ) from None
    token = (response.auth or {}).get("client_token")
    if not token:
        raise PermissionDenied("this login requires MFA, which a managed identity cannot provide: log in another way")
    return msgspec.structs.replace(call, token=token)
