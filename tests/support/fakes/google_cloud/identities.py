"""Access tokens, published signing keys, and the lookups of logins."""

import contextlib
import hashlib
import secrets
from typing import Any

import jwt
from support.fakes.google_cloud.accounts import resolve_account
from support.fakes.google_cloud.discovery import Call
from support.fakes.google_cloud.keys import certificate_pem, signing_key
from support.fakes.google_cloud.state import GoogleError, State

_TOKEN_S = 3600
"""The default and maximum lifetime. Source: discovery, GenerateAccessTokenRequest.lifetime."""

_ANY_TIME = {"verify_exp": False, "verify_iat": False}
"""Most tests give a fake clock only to the node, so an assertion's times are not verified."""


def _key_id(signer: str) -> str:
    return hashlib.sha256(signer.encode()).hexdigest()[:40]


def sign(state: State, signer: str, claims: dict[str, Any]) -> str:
    """signer: "google", or "account" for the key that Google manages for the service accounts."""
    now = int(state.clock())
    return jwt.encode(
        {"iat": now, "exp": now + 600, **claims},
        jwt.Key.load(signing_key(signer), "RS256"),
        headers={"kid": _key_id(signer)},
    )


def publish_keys(state: State, path: str) -> Any:
    """Source of the paths and formats: google.oauth2.id_token in google-auth, and Vault's requests."""
    signer = "google" if path.endswith("/certs") else "account"
    if signer == "account" and state.find_account(path.rpartition("/")[2]) is None:
        raise GoogleError(404, "Requested entity was not found.")
    if "/x509/" in path or path.endswith("/v1/certs"):
        return {_key_id(signer): certificate_pem(signing_key(signer)).decode()}
    key = jwt.algorithms.RSAAlgorithm.to_jwk(signing_key(signer).public_key(), as_dict=True)
    return {"keys": [key | {"kid": _key_id(signer), "alg": "RS256", "use": "sig"}]}


def _issue_token(state: State, email: str, lifetime_s: float) -> str:
    token = f"ya29.{secrets.token_hex(8)}"
    state.tokens[token] = (email, state.clock() + lifetime_s)
    return token


def exchange_assertion(state: State, form: dict[str, list[str]]) -> tuple[int, Any]:
    """Sources: RFC 7523, and Google's page "Using OAuth 2.0 for Server to Server Applications"."""
    rejection = 400, {"error": "invalid_grant", "error_description": "Invalid JWT Signature."}
    if state.slow_keys:
        state.slow_keys -= 1
        return rejection
    assert form["grant_type"] == ["urn:ietf:params:oauth:grant-type:jwt-bearer"]
    (assertion,) = form["assertion"]
    email = jwt.decode(assertion, options={"verify_signature": False})["iss"]
    audiences = [f"{state.url}/token", "https://oauth2.googleapis.com/token"]
    for key_id, public in state.accounts.get(email, {}).items():
        if email in state.disabled or not state.is_visible(key_id):
            continue
        with contextlib.suppress(jwt.InvalidTokenError):
            jwt.decode(assertion, jwt.Key.load(public, "RS256"), audience=audiences, options=_ANY_TIME)
            token = _issue_token(state, email, _TOKEN_S)
            return 200, {"access_token": token, "expires_in": _TOKEN_S - 1, "token_type": "Bearer"}
    return rejection


def _impersonate(state: State, call: Call) -> Any:
    email = resolve_account(state, call)
    lifetime_s = float(call.body.get("lifetime", f"{_TOKEN_S}s").removesuffix("s"))
    if lifetime_s > _TOKEN_S:
        raise GoogleError(400, "The lifetime exceeds the maximum of one hour.")
    return {"accessToken": _issue_token(state, email, lifetime_s), "expireTime": state.timestamp(lifetime_s)}


def _get_instance(state: State, call: Call) -> Any:
    """Source: discovery, Instance."""
    instance = state.instances.get(call.parameters["instance"])
    if instance is None or not instance["selfLink"].endswith(call.resource):
        raise GoogleError(404, f"The resource '{call.resource}' was not found")
    return instance


def _list_group_members(state: State, call: Call) -> Any:
    """Source: discovery, instanceGroups.listInstances."""
    location = call.parameters.get("zone") or call.parameters["region"]
    names = state.instance_groups.get(f"{location}/{call.parameters['instanceGroup']}")
    if names is None:
        raise GoogleError(404, f"The resource '{call.resource}' was not found")
    return {"items": [{"instance": state.instances[name]["selfLink"]} for name in names]}


def _get_ancestry(_state: State, call: Call) -> Any:
    """The list begins with the project itself. Source: discovery, GetAncestryResponse."""
    ancestors = {"project": call.parameters["projectId"], "folder": "7", "organization": "1"}
    return {"ancestor": [{"resourceId": {"type": kind, "id": name}} for kind, name in ancestors.items()]}


HANDLERS = {
    "generateAccessToken": _impersonate,
    "instances.get": _get_instance,
    "listInstances": _list_group_members,
    "getAncestry": _get_ancestry,
}
