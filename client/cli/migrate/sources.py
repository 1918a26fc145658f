"""The sources of `holdfast migrate` as the environment describes them, by the variables that their own tools take."""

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


def vault_api(app: App, address: str, told: Callable[[str], None]) -> JsonApi:
    """Vault's API. address: VAULT_ADDR unless it is given. told: see JsonApi. Raises LocalError."""

    def said(name: str) -> str:
        return (app.environment.get(f"VAULT_{name}") or app.environment.get(f"BAO_{name}") or "").strip()

    address = address or said("ADDR")
    if not address:
        raise LocalError("say where the source is: -source=https://vault.example:8200, or VAULT_ADDR.", field="source")
    token = said("TOKEN") or read_token_file(app.home / VAULT_TOKEN_FILE)
    if not token:
        raise LocalError("no token for the source: set VAULT_TOKEN, or run `vault login`.", field="source")
    headers = {"X-Vault-Token": checked_token(token), "X-Vault-Request": "true"}
    if namespace := said("NAMESPACE").strip("/"):
        headers["X-Vault-Namespace"] = f"{namespace}/"
    tls = _tls(said("CACERT"), said("CLIENT_CERT"), said("CLIENT_KEY"))
    if said("SKIP_VERIFY").lower() in ("1", "t", "true"):
        app.caution("the certificate of the source is not verified: whoever is in between can read its secrets.")
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    return JsonApi(address, headers, tls=tls, told=told)


def aws_client(endpoint: str, region: str, profile: str) -> Any:
    """boto3's client for Secrets Manager. endpoint: another than AWS's own; "" for that. Raises LocalError."""
    try:
        import boto3
        from botocore.config import Config
        from botocore.exceptions import BotoCoreError
    except ImportError:
        raise LocalError("this needs a library. Type: pip install boto3", field="source") from None
    region = region or os.environ.get("AWS_REGION", "")  # boto3 knows AWS_DEFAULT_REGION alone
    patient = Config(retries={"mode": "adaptive", "total_max_attempts": 12})
    try:
        session = boto3.session.Session(region_name=region or None, profile_name=profile or None)
        return session.client("secretsmanager", endpoint_url=endpoint or None, config=patient)
    except (BotoCoreError, ValueError) as problem:
        raise LocalError(f"AWS: {problem}", field="source") from None


def azure_client(address: str) -> Any:
    """The SecretClient of a vault. Raises LocalError."""
    try:
        from azure.identity import DefaultAzureCredential
        from azure.keyvault.secrets import SecretClient
    except ImportError:
        raise LocalError(
            "this needs two libraries. Type: pip install azure-identity azure-keyvault-secrets", field="source"
        ) from None
    place = urlsplit(address)
    if place.scheme != "https" or not place.hostname:
        raise LocalError("write the vault as https://NAME.vault.azure.net.", field="source")
    credential = DefaultAzureCredential(session=requests_session())
    return SecretClient(
        f"https://{place.netloc}", credential, session=requests_session(), retry_total=12, retry_backoff_max=30
    )


def _tls(ca_file: str, certificate: str, key: str) -> ssl.SSLContext:
    try:
        context = client_context(cafile=ca_file or None)
        if certificate:
            context.load_cert_chain(certificate, key or None)
    except (OSError, ssl.SSLError) as problem:
        raise LocalError(
            f"VAULT_CACERT, VAULT_CLIENT_CERT or VAULT_CLIENT_KEY is not a PEM file that can be read: {problem}.",
            field="source",
        ) from None
    return context
