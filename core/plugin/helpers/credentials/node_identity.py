"""Access tokens of the machine that a node runs on, from the metadata service of Google Cloud or Azure.

Plug-ins use them only in Vault mode, and only for a cloud's default endpoints: a custom endpoint would give the
node's token to any writer of a mount's configuration. These functions block, and never use a proxy.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from urllib.parse import urlencode

from holdfast.common import http
from holdfast.proto.errors import Unavailable

GOOGLE_URL = "http://metadata.google.internal/computeMetadata/v1/instance/service-accounts/default/token"
AZURE_URL = "http://169.254.169.254/metadata/identity/oauth2/token"

_LIMITS = http.Limits(total_s=5, bytes_max=64 * 1024)


def google_token(scopes: Sequence[str]) -> str:
    """Return a token of the machine's service account. Raises Unavailable."""
    return _token("Google Cloud", GOOGLE_URL, {"scopes": ",".join(scopes)}, {"Metadata-Flavor": "Google"})


def azure_token(resource: str, client_id: str) -> str:
    """Return a token of the machine's managed identity. client_id: selects a user-assigned one. Raises Unavailable."""
    query = {"api-version": "2018-02-01", "resource": resource} | ({"client_id": client_id} if client_id else {})
    return _token("Azure", AZURE_URL, query, {"Metadata": "true"})


def _token(cloud: str, url: str, query: Mapping[str, str], headers: Mapping[str, str]) -> str:
    try:
        response = http.request("GET", f"{url}?{urlencode(query)}", limits=_LIMITS, headers=headers)
        token = json.loads(response.body)["access_token"] if response.status == 200 else None
    except (http.HttpError, ValueError, KeyError, TypeError):
        token = None
    if not isinstance(token, str):
        raise Unavailable(
            f"no credentials are configured, and the metadata service of {cloud} gave this node no token: write"
            " credentials to config, or give the node's machine an identity"
        )
    return token
