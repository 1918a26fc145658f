"""Creates the source clients of `holdfast migrate` from the environment variables that each source's own tools use."""

import os
import ssl
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import quote, urlsplit

from holdfast.client.cli.app import App
from holdfast.client.config import checked_token, read_token_file
from holdfast.client.local_errors import LocalError
from holdfast.client.migration.json_api import JsonApi
from holdfast.common.tls import client_context, configure_botocore, requests_session
from holdfast.proto.errors import HoldfastError

if TYPE_CHECKING:
    from holdfast.client.migration.snapshot.barrier import Barrier

VAULT_TOKEN_FILE = ".vault-token"  # noqa: S105  a file name


def find_vault_token(app: App) -> str:
    """Return the token for Vault, or ""."""
    token = (app.environment.get("VAULT_TOKEN") or app.environment.get("BAO_TOKEN") or "").strip()
    return token or read_token_file(app.home / VAULT_TOKEN_FILE) or ""


def vault_api(app: App, address: str, on_progress: Callable[[str], None]) -> JsonApi:
    """Return a client for Vault's API at `address`, or else at VAULT_ADDR. `on_progress` receives progress messages."""

    def getenv(name: str) -> str:
        return (app.environment.get(f"VAULT_{name}") or app.environment.get(f"BAO_{name}") or "").strip()

    address = address or getenv("ADDR")
    if not address:
        raise LocalError("specify the source with -source=https://vault.example:8200 or VAULT_ADDR.", field="source")
    token = find_vault_token(app)
    if not token:
        raise LocalError("no token for the source: set VAULT_TOKEN, or run `vault login`.", field="source")
    headers = {"X-Vault-Token": checked_token(token), "X-Vault-Request": "true"}
    if namespace := getenv("NAMESPACE").strip("/"):
        headers["X-Vault-Namespace"] = f"{namespace}/"
    tls = _tls("VAULT", getenv("CACERT"), getenv("CLIENT_CERT"), getenv("CLIENT_KEY"))
    if getenv("SKIP_VERIFY").lower() in ("1", "t", "true"):
        app.caution("TLS verification of the source is disabled: a man-in-the-middle can read its secrets.")
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    proxy_url = getenv("PROXY_ADDR") or getenv("HTTP_PROXY")
    return JsonApi(address, headers, tls=tls, proxy_url=proxy_url, on_progress=on_progress)


@contextmanager
def connect_to_consul(
    app: App, barrier: Barrier | None, on_progress: Callable[[str], None]
) -> Iterator[JsonApi | None]:
    """Yield a client for the Consul that a snapshot came from, or None for other storage. Raises LocalError."""
    if barrier is None or (path := barrier.archive.consul_path) is None:
        yield None
        return
    with _consul_api(app, on_progress) as api:
        advice = "Check CONSUL_HTTP_ADDR and CONSUL_HTTP_TOKEN."
        try:
            status, _ = api.get(f"/v1/kv/{quote(path)}core/seal-config")
        except HoldfastError as error:
            raise LocalError(f"cannot read from Consul: {error.message.removesuffix('.')}. {advice}") from None
        if status != 200:
            raise LocalError(f"Consul at {api.address} has no Vault at {path!r}. {advice}")
        yield api


def _consul_api(app: App, on_progress: Callable[[str], None]) -> JsonApi:
    def getenv(name: str) -> str:
        return app.environment.get(f"CONSUL_{name}", "").strip()

    if not (address := getenv("HTTP_ADDR")):
        raise LocalError(
            "the verification reads Vault's current records from Consul: set CONSUL_HTTP_ADDR and, if Consul has ACLs,"
            " CONSUL_HTTP_TOKEN."
        )
    if "://" not in address:
        address = f"http://{address}"
    if getenv("HTTP_SSL").lower() in ("1", "t", "true"):
        address = address.replace("http://", "https://", 1)
    token_file = getenv("HTTP_TOKEN_FILE")
    token = read_token_file(Path(token_file)) if token_file else getenv("HTTP_TOKEN")
    headers = {"X-Consul-Token": checked_token(token)} if token else {}
    tls = _tls("CONSUL", getenv("CACERT"), getenv("CLIENT_CERT"), getenv("CLIENT_KEY"))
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
    configure_botocore()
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


def _tls(prefix: str, ca_file: str, certificate: str, key: str) -> ssl.SSLContext:
    try:
        context = client_context(cafile=ca_file or None)
        if certificate:
            context.load_cert_chain(certificate, key or None)
    except (OSError, ssl.SSLError) as problem:
        raise LocalError(
            f"cannot read {prefix}_CACERT, {prefix}_CLIENT_CERT or {prefix}_CLIENT_KEY as a PEM file: {problem}.",
            field="source",
        ) from None
    return context
