"""Access tokens of a node's own identity: Google's default credentials, or Azure's workload or managed identity.

Plug-ins use them only in Vault mode, and only for a cloud's default endpoints: a custom endpoint would give the
node's token to any writer of a mount's configuration. These functions block. Metadata services bypass the proxy.
"""

import json
import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

import jwt

from holdfast.common import http
from holdfast.common.google_credentials import parse_credentials
from holdfast.common.proxy import Proxy, node_proxy
from holdfast.core.outbound import http_calls
from holdfast.core.outbound.attempts import is_caused_by
from holdfast.core.outbound.failures import is_outage, status_error, transport_error
from holdfast.proto.errors import NotAttempted, Rejected, Unreachable

GOOGLE_URL = "http://metadata.google.internal/computeMetadata/v1/instance/service-accounts/default/token"
AZURE_URL = "http://169.254.169.254/metadata/identity/oauth2/token"

_GOOGLE_TOKEN_URL = "https://oauth2.googleapis.com/token"  # noqa: S105  (an address)
_SDK_TYPES = ("external_account", "impersonated_service_account")
_FORM = {"Content-Type": "application/x-www-form-urlencoded"}
_LIMITS = http.Limits(total_s=5, bytes_max=64 * 1024)


def google_token(scopes: Sequence[str], now_s: int, subject: str = "") -> str:
    """Return a token of the node's credentials file or, only if it has none, of its machine. Raises Unavailable.

    subject: the Google Workspace user for whom a service account's key acts.
    """
    if (path := google_credentials_file()) is None:
        return _metadata_token("Google Cloud", GOOGLE_URL, {"scopes": ",".join(scopes)}, {"Metadata-Flavor": "Google"})
    try:
        credentials = json.loads(path.read_bytes())
        if credentials["type"] in _SDK_TYPES:
            return _google_sdk_token(credentials, scopes)
        url = str(credentials.get("token_uri") or _GOOGLE_TOKEN_URL)
        form = urlencode(_google_grant(credentials, url, scopes, now_s, subject)).encode()
    except OSError, ValueError, LookupError, TypeError, AttributeError, jwt.PyJWTError:
        raise NotAttempted(  # not chained: the cause may quote the key
            "the node's Google credentials file (GOOGLE_APPLICATION_CREDENTIALS, or gcloud's) is unreadable, or is not"
            " of the type service_account, authorized_user, external_account or impersonated_service_account:"
            " correct it, or write credentials to config"
        ) from None
    problem = (
        "Google Cloud returned no token for the node's credentials file: check that its key is valid and that the"
        " node can reach Google, or write credentials to config"
    )
    return _request_token(problem, url, _FORM, form, node_proxy())


def needs_google_sdk() -> bool:
    """Return whether the node has a credentials file that only Google's SDK can use."""
    try:
        path = google_credentials_file()
        return path is not None and json.loads(path.read_bytes())["type"] in _SDK_TYPES
    except OSError, ValueError, LookupError, TypeError:
        return False


def _google_sdk_token(info: Mapping[str, Any], scopes: Sequence[str]) -> str:
    """Return a token for credentials that need a token exchange, such as those of workload identity federation."""
    try:
        from google.auth.exceptions import GoogleAuthError
    except ImportError:
        raise NotAttempted(
            "the node's Google credentials file needs Google's SDK: pip install 'holdfast-secrets[gcp]'"
        ) from None
    credentials = parse_credentials(info).with_scopes(list(scopes))
    try:
        credentials.refresh(_send_for_sdk)
    except (GoogleAuthError, http.HttpError) as error:
        problem = (
            f"Google Cloud returned no token for the node's credentials file ({type(error).__name__}): check its"
            " credential source and that the node can reach Google, or write credentials to config"
        )
        failure = transport_error(error, problem) if is_caused_by(error, http.HttpError) else Rejected(problem)
        raise failure from None  # not chained: the cause may quote a token
    return str(credentials.token)


class _SdkResponse(NamedTuple):
    status: int
    headers: Mapping[str, str]
    data: bytes


def _send_for_sdk(
    url: str, method: str = "GET", body: bytes | None = None, headers: Mapping[str, str] | None = None, **_options: Any
) -> _SdkResponse:
    """Implement the SDK's transport with the node's limits. Only metadata services use plain HTTP."""
    proxy = node_proxy() if url.startswith("https:") else None
    response = http_calls.request(
        method, url, limits=_LIMITS, headers=headers or {}, body=body, proxy=proxy, is_repeatable=True
    )
    if is_outage(response.status):  # the SDK's error would not have the status
        raise Unreachable(
            f"the token exchange for the node's credentials file got HTTP status {response.status}: retry"
        )
    return _SdkResponse(response.status, response.headers, response.body)


def google_credentials_file() -> Path | None:
    """Return the node's Google credentials file, if it has one."""
    if named := os.environ.get("GOOGLE_APPLICATION_CREDENTIALS"):
        return Path(named)
    folder = os.environ.get("CLOUDSDK_CONFIG") or os.path.expanduser("~/.config/gcloud")
    path = Path(folder, "application_default_credentials.json")
    return path if os.access(path, os.F_OK) else None


def _google_grant(
    credentials: Mapping[str, str], url: str, scopes: Sequence[str], now: int, subject: str
) -> dict[str, str]:
    if credentials["type"] == "authorized_user":
        names = ("client_id", "client_secret", "refresh_token")
        return {"grant_type": "refresh_token", **{name: credentials[name] for name in names}}
    if credentials["type"] != "service_account":
        raise ValueError
    claims = {"iss": credentials["client_email"], "scope": " ".join(scopes), "aud": url, "iat": now, "exp": now + 3600}
    claims |= {"sub": subject} if subject else {}
    headers = {"kid": credentials.get("private_key_id", "")}
    assertion = jwt.encode(claims, jwt.Key.load(credentials["private_key"], "RS256"), headers=headers)
    return {"grant_type": "urn:ietf:params:oauth:grant-type:jwt-bearer", "assertion": assertion}


def azure_token(resource: str, client_id: str) -> str:
    """Return a token of the node's workload identity or, only if it has none, of its machine. Raises Unavailable.

    client_id: selects a user-assigned identity.
    """
    if token_file := os.environ.get("AZURE_FEDERATED_TOKEN_FILE"):
        return _azure_federated_token(Path(token_file), resource, client_id)
    query = {"api-version": "2018-02-01", "resource": resource} | ({"client_id": client_id} if client_id else {})
    return _metadata_token("Azure", AZURE_URL, query, {"Metadata": "true"})


def _azure_federated_token(token_file: Path, resource: str, client_id: str) -> str:
    """Exchange the pod's token. Only the node's variables select the endpoint, never a mount's configuration."""
    try:
        tenant = quote(os.environ["AZURE_TENANT_ID"], safe="")
        grant = {
            "grant_type": "client_credentials",
            "client_id": os.environ.get("AZURE_CLIENT_ID") or client_id,
            "client_assertion_type": "urn:ietf:params:oauth:client-assertion-type:jwt-bearer",
            "client_assertion": token_file.read_text().strip(),
            "scope": f"{resource.rstrip('/')}/.default",
        }
    except OSError, ValueError, KeyError:
        raise NotAttempted(
            "the node's AZURE_FEDERATED_TOKEN_FILE is unreadable, or its AZURE_TENANT_ID is not set: correct that, or"
            " write credentials to config"
        ) from None
    authority = os.environ.get("AZURE_AUTHORITY_HOST") or "login.microsoftonline.com"
    url = f"https://{authority.removeprefix('https://').rstrip('/')}/{tenant}/oauth2/v2.0/token"
    problem = (
        "Azure returned no token for the node's AZURE_FEDERATED_TOKEN_FILE: check AZURE_CLIENT_ID and its federated"
        " credential, and that the node can reach Azure"
    )
    return _request_token(problem, url, _FORM, urlencode(grant).encode(), node_proxy())


def _request_token(
    problem: str, url: str, headers: Mapping[str, str], body: bytes | None = None, proxy: Proxy | None = None
) -> str:
    """GET a token, or POST `body` for one. problem: the message of any error."""
    try:
        response = http_calls.request(
            "POST" if body else "GET", url, limits=_LIMITS, headers=headers, body=body, proxy=proxy, is_repeatable=True
        )
    except http.HttpError as error:
        raise transport_error(error, problem) from None
    with suppress(ValueError, KeyError, TypeError):
        if response.status == 200 and isinstance(token := json.loads(response.body)["access_token"], str):
            return token
    raise status_error(response.status, problem)


def _metadata_token(cloud: str, url: str, query: Mapping[str, str], headers: Mapping[str, str]) -> str:
    problem = (
        f"no credentials are configured, and the metadata service of {cloud} gave this node no token: write"
        " credentials to config, or give the node's machine an identity"
    )
    return _request_token(problem, f"{url}?{urlencode(query)}", headers)
