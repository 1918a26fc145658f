"""The token endpoint for Azure clients. OAuth 2.0 client credentials become an AppRole login, or a JWT login if the
client sends an assertion. The access token is a Holdfast token.
"""

from typing import Any

from holdfast.core.request import Operation
from holdfast.gateways.azure.config import AzureConfig
from holdfast.gateways.azure.requests import AzureRequest
from holdfast.gateways.azure.vault import AzureResponse, Handle
from holdfast.gateways.common.bodies import is_large
from holdfast.gateways.common.call import Call, request_of
from holdfast.gateways.common.forms import TooManyFields, parse_form
from holdfast.proto.errors import HoldfastError, InvalidArgument, NotFound, PermissionDenied, Unauthenticated

_ASSERTION = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"
_PATHS = (
    (".well-known", "openid-configuration"),
    ("v2.0", ".well-known", "openid-configuration"),
    ("oauth2", "token"),
    ("oauth2", "v2.0", "token"),
    ("discovery", "keys"),
)
"""The login and discovery paths that Azure clients request under a tenant's name."""

_FOREVER_S = 86_400
"""The `expires_in` reported for a token that never expires."""


def is_login(path: tuple[str, ...]) -> bool:
    """Return whether a path is a login or discovery endpoint."""
    return path[1:] in _PATHS


async def serve(handle: Handle, places: AzureConfig, request: AzureRequest, call: Call) -> AzureResponse:
    """Serve one request. The tenant at the start of the path is ignored."""
    if request.path[-1] == "openid-configuration":
        return AzureResponse(200, _configuration(request.vault_host.url, request.path[0]))
    if request.path[-1] == "keys":
        return AzureResponse(200, {"keys": []})  # tokens are opaque, not signed
    if request.method != "POST":
        return AzureResponse(405, {"error": "invalid_request", "error_description": "a token request must use POST"})
    try:
        path, data = _login(places, request.body)
        response = await handle(request_of(call, Operation.UPDATE, path, data))
    except (InvalidArgument, Unauthenticated, PermissionDenied, NotFound) as error:
        status, code = (400, "invalid_request") if isinstance(error, InvalidArgument) else (401, "invalid_client")
        return AzureResponse(status, {"error": code, "error_description": error.message})
    except HoldfastError as error:
        return AzureResponse(
            error.http_status, {"error": "temporarily_unavailable", "error_description": error.message}
        )
    auth = response.auth or {}
    if not auth.get("client_token"):
        problem = "this login requires MFA, which Azure's login flow does not support: log in another way"
        return AzureResponse(401, {"error": "invalid_client", "error_description": problem})
    seconds = auth["lease_duration"] or _FOREVER_S
    return AzureResponse(
        200,
        {
            "token_type": "Bearer",
            "expires_in": seconds,
            "ext_expires_in": seconds,
            "access_token": auth["client_token"],
        },
    )


def _configuration(url: str, tenant: str) -> dict[str, Any]:
    """Return the fields of OpenID Connect Discovery 1.0 that clients use."""
    return {
        "issuer": f"{url}/{tenant}",
        "authorization_endpoint": f"{url}/{tenant}/oauth2/authorize",
        "token_endpoint": f"{url}/{tenant}/oauth2/token",
        "jwks_uri": f"{url}/{tenant}/discovery/keys",
        "token_endpoint_auth_methods_supported": ["client_secret_post", "private_key_jwt"],
        "response_types_supported": ["token"],
        "subject_types_supported": ["public"],
    }


def _login(places: AzureConfig, body: bytes) -> tuple[str, dict[str, Any]]:
    """Return the path and the parameters of the login. Raises InvalidArgument."""
    if is_large(body):
        raise InvalidArgument("the login form is too large: send only the login's parameters", field="body")
    try:
        body.decode()
        form = {name: value for name, value in parse_form(body, fields_max=100, errors="replace") if value}
    except TooManyFields as error:
        raise InvalidArgument(f"the body has {error}", field="body") from None
    except ValueError:
        raise InvalidArgument("the body must be a form in UTF-8", field="body") from None
    if form.get("grant_type") != "client_credentials":
        raise InvalidArgument(
            "grant_type must be client_credentials: interactive logins are not supported here", field="grant_type"
        )
    if form.get("client_assertion_type") == _ASSERTION:
        credentials = {"role": form.get("client_id", ""), "jwt": form.get("client_assertion", "")}
        return f"auth/{places.jwt}/login", credentials
    credentials = {"role_id": form.get("client_id", ""), "secret_id": form.get("client_secret", "")}
    return f"auth/{places.approle}/login", credentials
