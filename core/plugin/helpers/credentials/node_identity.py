"""Access tokens of a node's own identity: Google's application default credentials, or Azure's managed identity.

Plug-ins use them only in Vault mode, and only for a cloud's default endpoints: a custom endpoint would give the
node's token to any writer of a mount's configuration. These functions block. Metadata services bypass the proxy.
"""

from __future__ import annotations

import json
import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from urllib.parse import urlencode

import jwt

from holdfast.common import http
from holdfast.common.proxy import Proxy, node_proxy
from holdfast.core.outbound import http_calls
from holdfast.proto.errors import Unavailable

GOOGLE_URL = "http://metadata.google.internal/computeMetadata/v1/instance/service-accounts/default/token"
AZURE_URL = "http://169.254.169.254/metadata/identity/oauth2/token"

_GOOGLE_TOKEN_URL = "https://oauth2.googleapis.com/token"  # noqa: S105  (an address)
_LIMITS = http.Limits(total_s=5, bytes_max=64 * 1024)


def google_token(scopes: Sequence[str], now_s: int, subject: str = "") -> str:
    """Return a token of the node's credentials file or, only if it has none, of its machine. Raises Unavailable.

    subject: the Google Workspace user for whom a service account's key acts.
    """
    if (path := _google_credentials_file()) is None:
        return _metadata_token("Google Cloud", GOOGLE_URL, {"scopes": ",".join(scopes)}, {"Metadata-Flavor": "Google"})
    try:
        credentials = json.loads(path.read_bytes())
        url = str(credentials.get("token_uri") or _GOOGLE_TOKEN_URL)
        form = urlencode(_google_grant(credentials, url, scopes, now_s, subject)).encode()
    except (OSError, ValueError, LookupError, TypeError, AttributeError, jwt.PyJWTError):
        raise Unavailable(  # not chained: the cause may quote the key
            "the node's Google credentials file (GOOGLE_APPLICATION_CREDENTIALS, or gcloud's) is unreadable, or is not"
            " of the type service_account or authorized_user: correct it, or write credentials to config"
        ) from None
    headers = {"Content-Type": "application/x-www-form-urlencoded"}
    if (token := _request_token("POST", url, headers, form, node_proxy())) is None:
        raise Unavailable(
            "Google Cloud returned no token for the node's credentials file: check that its key is valid and that the"
            " node can reach Google, or write credentials to config"
        )
    return token


def _google_credentials_file() -> Path | None:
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
    assertion = jwt.encode(claims, credentials["private_key"], "RS256", headers=headers)
    return {"grant_type": "urn:ietf:params:oauth:grant-type:jwt-bearer", "assertion": assertion}


def azure_token(resource: str, client_id: str) -> str:
    """Return a token of the machine's managed identity. client_id: selects a user-assigned one. Raises Unavailable."""
    query = {"api-version": "2018-02-01", "resource": resource} | ({"client_id": client_id} if client_id else {})
    return _metadata_token("Azure", AZURE_URL, query, {"Metadata": "true"})


def _request_token(
    method: str, url: str, headers: Mapping[str, str], body: bytes | None = None, proxy: Proxy | None = None
) -> str | None:
    try:
        response = http_calls.request(
            method, url, limits=_LIMITS, headers=headers, body=body, proxy=proxy, is_repeatable=True
        )
        token = json.loads(response.body)["access_token"] if response.status == 200 else None
    except (http.HttpError, ValueError, KeyError, TypeError):
        return None
    return token if isinstance(token, str) else None


def _metadata_token(cloud: str, url: str, query: Mapping[str, str], headers: Mapping[str, str]) -> str:
    if (token := _request_token("GET", f"{url}?{urlencode(query)}", headers)) is None:
        raise Unavailable(
            f"no credentials are configured, and the metadata service of {cloud} gave this node no token: write"
            " credentials to config, or give the node's machine an identity"
        )
    return token
