"""Login calls: unauthenticated writes to an auth method's path that return a token."""

from collections.abc import Callable, Mapping
from typing import Any

from holdfast.client.calls import logical
from holdfast.client.calls.call import Call, text
from holdfast.client.results import LogicalResponse
from holdfast.client.transport.grpc_errors import LocalError
from holdfast.proto.errors import HoldfastError, PermissionDenied


def userpass(username: str, password: str, mount: str) -> Call[LogicalResponse]:
    """Build a username and password login. Raises LocalError for an invalid username."""
    name = text(username, name="username")
    if not name or "/" in name:
        raise LocalError("the username is empty or contains '/'.", field="username")
    return _login(f"{mount.strip('/')}/login/{name}", {"password": text(password, name="password")})


def approle(role_id: str, secret_id: str, mount: str) -> Call[LogicalResponse]:
    """Build an AppRole login. `secret_id` is empty if the role does not require one."""
    parameters = {"role_id": text(role_id, name="role_id"), "secret_id": text(secret_id, name="secret_id")}
    return _login(f"{mount.strip('/')}/login", {name: value for name, value in parameters.items() if value})


def jwt(token: str, role: str, mount: str) -> Call[LogicalResponse]:
    """Build a JWT login. An empty `role` selects the auth method's default role."""
    parameters = {"role": text(role, name="role"), "jwt": text(token, name="jwt")}
    return _login(f"{mount.strip('/')}/login", {name: value for name, value in parameters.items() if value})


def _login(path: str, data: dict[str, Any]) -> Call[LogicalResponse]:
    return logical.write(f"auth/{path}", data)


Code = str | Callable[[str], str]
"""An MFA passcode, or a callback that takes the MFA method's name and returns the passcode."""


def enrolments(response: LogicalResponse, code: Code) -> dict[str, Call[LogicalResponse]]:
    """Return the TOTP self-enrollment calls that a login needs, by MFA method ID.

    Self-enrollment is interactive, because the user must add the key to an authenticator app, so `code` must be a
    callback.
    """
    requirement = (response.auth or {}).get("mfa_requirement") or {}
    return {
        method["id"]: logical.write(
            "identity/mfa/method/totp/self-enroll",
            {"mfa_method_id": method["id"], "mfa_request_id": requirement["mfa_request_id"]},
        )
        for method in _required_methods(response)
        if method.get("self_enrollment_enabled") and callable(code)
    }


def mfa_validation_call(response: LogicalResponse, code: Code, keys: Mapping[str, str]) -> Call[LogicalResponse] | None:
    """Return the call that completes a login's MFA validation, or None if the login needs none.

    keys: the otpauth URLs of newly enrolled methods, by method ID.

    Raises PermissionDenied if no passcode is supplied.
    """
    requirement = (response.auth or {}).get("mfa_requirement")
    if not isinstance(requirement, dict):
        return None
    payload: dict[str, list[str]] = {}
    for method in _required_methods(response):
        prompt = method.get("name") or method["id"]
        if method["id"] in keys:
            prompt += f", after you add this key to your authenticator app: {keys[method['id']]}"
        passcode = code(prompt) if callable(code) else code
        if not passcode:
            raise PermissionDenied("this login requires MFA: supply a passcode.")
        payload[method["id"]] = [text(passcode, name="code")]
    data = {"mfa_request_id": requirement.get("mfa_request_id", ""), "mfa_payload": payload}
    return logical.write("sys/mfa/validate", data)


def _required_methods(response: LogicalResponse) -> list[dict[str, Any]]:
    """Return the MFA methods to validate: the first of each constraint that no earlier method satisfies."""
    requirement = (response.auth or {}).get("mfa_requirement") or {}
    selected: dict[str, dict[str, Any]] = {}
    for constraint in requirement.get("mfa_constraints", {}).values():
        methods = constraint.get("any") or []
        if methods and not any(method["id"] in selected for method in methods):
            selected[methods[0]["id"]] = methods[0]
    return list(selected.values())


def token_of(response: LogicalResponse) -> str:
    """Return the token from a login response. Raises HoldfastError if there is none."""
    token = (response.auth or {}).get("client_token")
    if not isinstance(token, str) or not token:
        raise HoldfastError("the login response contains no token. Check that the path belongs to an auth method.")
    return token
