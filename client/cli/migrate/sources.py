"""Creates the source clients of `holdfast migrate` from the environment variables that each source's own tools use."""

from __future__ import annotations

import os
import ssl
from collections.abc import Callable
from typing import Any
from urllib.parse import urlsplit

from holdfast.client.cli.app import App
from holdfast.client.config import checked_token, read_token_file
from holdfast.client.local_errors import LocalError
from holdfast.client.migration.json_api import JsonApi
from holdfast.common.tls import client_context, requests_session

VAULT_TOKEN_FILE = ".vault-token"  # noqa: S105  a file name


def vault_api(app: App, address: str, on_progress: Callable[[str], None]) -> JsonApi:
    """Return a client for Vault's API at `address`, or else at VAULT_ADDR. `on_progress` receives progress messages."""

    def getenv(name: str) -> str:
        return (app.environment.get(f"VAULT_{name}") or app.environment.get(f"BAO_{name}") or "").strip()

    address = address or getenv("ADDR")
    if not address:
        raise LocalError("specify the source with -source=https://vault.example:8200 or VAULT_ADDR.", field="source")
    token = getenv("TOKEN") or read_token_file(app.home / VAULT_TOKEN_FILE)
    if not token:
        raise LocalError("no token for the source: set VAULT_TOKEN, or run `vault login`.", field="source")
    headers = {"X-Vault-Token": checked_token(token), "X-Vault-Request": "true"}
    if namespace := getenv("NAMESPACE").strip("/"):
        headers["X-Vault-Namespace"] = f"{namespace}/"
    tls = _tls(getenv("CACERT"), getenv("CLIENT_CERT"), getenv("CLIENT_KEY"))
    if getenv("SKIP_VERIFY").lower() in ("1", "t", "true"):
        app.caution("TLS verification of the source is disabled: a man-in-the-middle can read its secrets.")
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    return JsonApi(address, headers, tls=tls, on_progress=on_progress)


def aws_client(endpoint: str, region: str, profile: str) -> Any:
    """Return a boto3 Secrets Manager client. An empty `endpoint` selects AWS's own. Raises LocalError."""
    try:
        import boto3
        from botocore.config import Config
        from botocore.exceptions import BotoCoreError
    except ImportError:
        raise LocalError("migrating from AWS requires boto3: pip install boto3", field="source") from None
    region = region or os.environ.get("AWS_REGION", "")  # boto3 reads only AWS_DEFAULT_REGION
    retry_config = Config(retries={"mode": "adaptive", "total_max_attempts": 12})
    try:
        session = boto3.session.Session(region_name=region or None, profile_name=profile or None)
        return session.client("secretsmanager", endpoint_url=endpoint or None, config=retry_config)
    except (BotoCoreError, ValueError) as problem:
        raise LocalError(f"AWS: {problem}", field="source") from None


def azure_client(address: str) -> Any:
    """Return the SecretClient for a key vault. Raises LocalError."""
    try:
        from azure.identity import DefaultAzureCredential
        from azure.keyvault.secrets import SecretClient
    except ImportError:
        raise LocalError(
            "migrating from Azure requires two packages: pip install azure-identity azure-keyvault-secrets",
            field="source",
        ) from None
    url = urlsplit(address)
    if url.scheme != "https" or not url.hostname:
        raise LocalError("-source must have the form https://NAME.vault.azure.net.", field="source")
    credential = DefaultAzureCredential(session=requests_session())
    return SecretClient(
        f"https://{url.netloc}", credential, session=requests_session(), retry_total=12, retry_backoff_max=30
    )


def _tls(ca_file: str, certificate: str, key: str) -> ssl.SSLContext:
    try:
        context = client_context(cafile=ca_file or None)
        if certificate:
            context.load_cert_chain(certificate, key or None)
    except (OSError, ssl.SSLError) as problem:
        raise LocalError(
            f"cannot read VAULT_CACERT, VAULT_CLIENT_CERT or VAULT_CLIENT_KEY as a PEM file: {problem}.",
            field="source",
        ) from None
    return context
