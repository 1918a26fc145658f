"""IAM's methods for service accounts and their keys."""

import json
import re
import secrets
from base64 import b64decode, b64encode
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import BestAvailableEncryption, pkcs12
from support.fakes.google_cloud.discovery import Call, InvalidRequest
from support.fakes.google_cloud.keys import certificate_pem, private_pem, public_pem
from support.fakes.google_cloud.state import GoogleError, State

_KEYS_MAX = 10
"""Source: IAM's page "Quotas and limits"."""


def resolve_account(state: State, call: Call) -> str:
    """With the project `-`, a missing account gets status 403. Source: discovery, serviceAccounts.get."""
    _, project, _, name, *_ = call.resource.split("/")
    email = state.find_account(name)
    if email is None and project == "-":
        raise GoogleError(403, "Permission denied on the resource, or it may not exist.")
    if email is None:
        raise GoogleError(404, f"Service account {name} does not exist.")
    return email


def store_key(state: State, email: str, key_id: str, pem: bytes, origin: str = "GOOGLE_PROVIDED") -> None:
    """Add the key of a certificate to an account."""
    state.accounts[email][key_id] = public_pem(x509.load_pem_x509_certificate(pem))
    state.certificates[key_id] = b64encode(pem).decode()
    state.details[key_id] = {"keyOrigin": origin, "validAfterTime": state.timestamp()}


def _create_account(state: State, call: Call) -> Any:
    """Source of the limits: discovery, CreateServiceAccountRequest and ServiceAccount."""
    fields = call.body.get("serviceAccount", {})
    if not re.fullmatch(r"[a-z][-a-z0-9]{4,28}[a-z0-9]", call.body["accountId"]):
        raise InvalidRequest("invalid value of accountId")
    if len(fields.get("displayName", "").encode()) > 100:
        raise InvalidRequest("displayName is too long")
    email = f"{call.body['accountId']}@{call.resource.split('/')[1]}.iam.gserviceaccount.com"
    if email in state.accounts:
        raise GoogleError(409, f"Service account {email} already exists.", "ALREADY_EXISTS")
    state.add_account(email)
    state.details[email] |= fields
    state.unknown[email] = state.slow_to_know
    state.start_propagation(email)
    return state.describe_account(email)


def _get_account(state: State, call: Call) -> Any:
    return state.describe_account(resolve_account(state, call))


def _delete_account(state: State, call: Call) -> Any:
    state.delete_account(resolve_account(state, call))
    return {}


def _describe_key(state: State, email: str, key_id: str) -> dict[str, str]:
    name = f"{state.describe_account(email)['name']}/keys/{key_id}"
    return {"name": name, "keyType": "USER_MANAGED", **state.details.get(key_id, {})}


def _add_key(state: State, email: str, pem: bytes, origin: str) -> str:
    if not state.try_account(email):
        raise GoogleError(404, f"Service account {email} does not exist.")
    if len(state.accounts[email]) >= _KEYS_MAX:
        raise GoogleError(400, "Precondition check failed.", "FAILED_PRECONDITION")
    key_id = secrets.token_hex(20)
    store_key(state, email, key_id, pem, origin)
    state.start_propagation(key_id)
    return key_id


def _upload_key(state: State, call: Call) -> Any:
    """Source of the rejection: the organization policy constraint iam.disableServiceAccountKeyUpload."""
    email = resolve_account(state, call)
    if not state.allows_upload:
        raise GoogleError(400, "Key upload is not allowed on this service account.", "FAILED_PRECONDITION")
    return _describe_key(state, email, _add_key(state, email, b64decode(call.body["publicKeyData"]), "USER_PROVIDED"))


def _create_key(state: State, call: Call) -> Any:
    """Source of the defaults and the password: discovery, CreateServiceAccountKeyRequest."""
    email = resolve_account(state, call)
    options = {"keyAlgorithm": "KEY_ALG_RSA_2048", "privateKeyType": "TYPE_GOOGLE_CREDENTIALS_FILE"} | call.body
    key = rsa.generate_private_key(65537, 1024 if options["keyAlgorithm"] == "KEY_ALG_RSA_1024" else 2048)
    key_id = _add_key(state, email, certificate_pem(key), "GOOGLE_PROVIDED")
    if state.key_lifetime_s:
        state.details[key_id]["validBeforeTime"] = state.timestamp(state.key_lifetime_s)
    key_file = {
        "type": "service_account",
        "project_id": state.describe_account(email)["projectId"],
        "private_key_id": key_id,
        "private_key": private_pem(key),
        "client_email": email,
        "client_id": state.unique_id(email),
        "token_uri": f"{state.url}/token",
    }
    data = json.dumps(key_file).encode()
    if options["privateKeyType"] == "TYPE_PKCS12_FILE":
        data = pkcs12.serialize_key_and_certificates(None, key, None, None, BestAvailableEncryption(b"notasecret"))
    return _describe_key(state, email, key_id) | options | {"privateKeyData": b64encode(data).decode()}


def _read_key_ids(state: State, email: str) -> list[str]:
    if state.stale_keys:
        state.stale_keys -= 1
        return []
    return list(filter(state.is_visible, state.accounts[email]))


def _resolve_key(state: State, call: Call) -> tuple[str, str]:
    email = resolve_account(state, call)
    key_id = call.resource.rpartition("/")[2]
    if key_id not in _read_key_ids(state, email):
        raise GoogleError(404, f"Service account key {key_id} does not exist.")
    return email, key_id


def _list_keys(state: State, call: Call) -> Any:
    """The list has no pages, and without a filter also Google's own keys. Source: discovery, keys.list."""
    email = resolve_account(state, call)
    keys = [_describe_key(state, email, key_id) for key_id in _read_key_ids(state, email)]
    if call.parameters.get("keyTypes") != "USER_MANAGED":
        keys.append(_describe_key(state, email, "system") | {"keyType": "SYSTEM_MANAGED"})
    return {"keys": keys} if keys else {}


def _get_key(state: State, call: Call) -> Any:
    """The public key is returned only on request. Source: discovery, keys.get."""
    email, key_id = _resolve_key(state, call)
    key = _describe_key(state, email, key_id)
    if call.parameters.get("publicKeyType") == "TYPE_X509_PEM_FILE":
        key["publicKeyData"] = state.certificates[key_id]
    return key


def _delete_key(state: State, call: Call) -> Any:
    email, key_id = _resolve_key(state, call)
    del state.accounts[email][key_id]
    return {}


HANDLERS = {
    "serviceAccounts.create": _create_account,
    "serviceAccounts.get": _get_account,
    "serviceAccounts.delete": _delete_account,
    "keys.upload": _upload_key,
    "keys.create": _create_key,
    "keys.list": _list_keys,
    "keys.get": _get_key,
    "keys.delete": _delete_key,
}
