"""The login data of the `azure` and `gcp` auto-auth methods, from the machine's metadata service or its credentials."""

import importlib
import json
import os
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import quote, urlencode

from holdfast.client.local_errors import LocalError
from holdfast.common import http, proxy
from holdfast.common.tls import requests_session

Config = Mapping[str, Any]
Transport = Callable[[str, str, Mapping[str, str], bytes | None], http.Response]
"""Sends a request with a method, a URL, headers and a body. Raises HttpError."""

_AZURE_METADATA = "http://169.254.169.254/metadata"
_AZURE_VERSION = {"api-version": "2021-02-01"}
_AZURE_NAMES = {
    "vm_name": "name",
    "vmss_name": "vmScaleSetName",
    "resource_group_name": "resourceGroupName",
    "subscription_id": "subscriptionId",
}
_GOOGLE_ACCOUNTS = "http://metadata.google.internal/computeMetadata/v1/instance/service-accounts"
_GOOGLE_SIGNING = "https://iamcredentials.googleapis.com/v1/projects/-/serviceAccounts"
_GOOGLE_SCOPES = ["https://www.googleapis.com/auth/cloud-platform"]


def send(method: str, url: str, headers: Mapping[str, str], body: bytes | None) -> http.Response:
    """Send a request over the network. A metadata service is never reached through a proxy."""
    limits, through = http.Limits(30, 1024 * 1024), proxy.from_environment(os.environ)
    return http.request(method, url, limits=limits, headers=headers, body=body, proxy=through)


def azure(config: Config, transport: Transport) -> dict[str, str]:
    """Return the token of the machine's identity, and the names of the machine. Raises LocalError."""

    def read(path: str, **query: str) -> Any:
        url = f"{_AZURE_METADATA}/{path}?{urlencode(_AZURE_VERSION | query)}"
        return json.loads(_fetch(transport, "Azure's metadata service", url, {"Metadata": "true"}))

    if config.get("object_id") and config.get("client_id"):
        raise LocalError("auto_auth.method: azure takes either object_id or client_id.", field="config")
    try:
        machine = read("instance", format="json")["compute"]
        if str(config.get("authenticate_from_environment")).lower() in ("true", "t", "1"):
            jwt = _azure_default_token(str(config.get("scope") or f"{config['resource']}/.default"))
        else:
            query = {name: str(config[name]) for name in ("resource", "object_id", "client_id") if config.get(name)}
            jwt = read("identity/oauth2/token", **query)["access_token"]
        names = {name: str(machine.get(key, "")) for name, key in _AZURE_NAMES.items()}
    except ValueError, KeyError, TypeError, AttributeError:
        raise LocalError("Azure's metadata service sent an unexpected response.") from None
    return {"role": str(config["role"]), "jwt": jwt, **names}


def gcp(config: Config, transport: Transport) -> dict[str, str]:
    """Return an instance's identity token, or a JWT that IAM signed for a service account. Raises LocalError."""
    role, account = str(config["role"]), str(config.get("service_account") or "")
    audience = f"http://vault/{role}"
    if config["type"] == "iam":
        return {"role": role, "jwt": _sign_with_iam(config, account, audience, transport)}
    if config["type"] != "gce":
        raise LocalError('auto_auth.method: gcp takes the type "gce" or "iam".', field="config")
    query = urlencode({"audience": audience, "format": "full"})
    url = f"{_GOOGLE_ACCOUNTS}/{quote(account or 'default', safe='@')}/identity?{query}"
    jwt = _fetch(transport, "Google's metadata service", url, {"Metadata-Flavor": "Google"})
    return {"role": role, "jwt": jwt.decode("ascii", "replace").strip()}


def _azure_default_token(scope: str) -> str:
    identity = _import("azure.identity", "azure-identity")
    try:
        return str(identity.DefaultAzureCredential(session=requests_session()).get_token(scope).token)
    except Exception as error:  # noqa: BLE001 - the SDK's messages may quote credentials
        raise LocalError(f"Azure's default credentials gave no token ({type(error).__name__}).") from None


def _sign_with_iam(config: Config, account: str, audience: str, transport: Transport) -> str:
    def request(url: str, method: str = "GET", body: Any = None, headers: Any = None, **_options: Any) -> Any:
        response = transport(method, url, headers or {}, body.encode() if isinstance(body, str) else body)
        return SimpleNamespace(status=response.status, headers=response.headers, data=response.body)

    auth = _import("google.auth", "google-auth")
    given = str(config.get("credentials") or "")
    try:
        if given:
            key = json.loads(given if given.lstrip().startswith("{") else Path(given.removeprefix("@")).read_bytes())
            accounts = importlib.import_module("google.oauth2.service_account")
            credentials = accounts.Credentials.from_service_account_info(key, scopes=_GOOGLE_SCOPES)
        else:
            credentials, _ = auth.default(_GOOGLE_SCOPES, request=request)
        credentials.refresh(request)
    except Exception as error:  # noqa: BLE001 - the SDK's messages may quote credentials
        raise LocalError(f"Google's credentials gave no access token ({type(error).__name__}).") from None
    if not (account := account or getattr(credentials, "service_account_email", "")):
        raise LocalError("auto_auth.method: gcp needs service_account with these credentials.", field="config")
    url = f"{_GOOGLE_SIGNING}/{quote(account, safe='@')}:signJwt"
    headers = {"Authorization": f"Bearer {credentials.token}", "Content-Type": "application/json"}
    try:
        claims = {
            "aud": audience,
            "sub": account,
            "exp": int(datetime.now(UTC).timestamp()) + 60 * int(config.get("jwt_exp") or 15),
        }
        body = json.dumps({"payload": json.dumps(claims)}).encode()
        return str(json.loads(_fetch(transport, "Google's IAM service", url, headers, body))["signedJwt"])
    except ValueError, KeyError, TypeError:
        raise LocalError("jwt_exp is not a number of minutes, or IAM sent an unexpected response.") from None


def _fetch(
    transport: Transport, service: str, url: str, headers: Mapping[str, str], body: bytes | None = None
) -> bytes:
    try:
        response = transport("GET" if body is None else "POST", url, headers, body)
    except (http.HttpError, ValueError) as error:
        raise LocalError(f"{service} cannot be reached: {error}.") from None
    if response.status != 200:
        raise LocalError(f"{service} responded with status {response.status}: check the machine's identity.")
    return response.body


def _import(module: str, package: str) -> Any:
    try:
        return importlib.import_module(module)
    except ImportError:
        raise LocalError(f"this login needs a package: pip install {package}.", field="config") from None
