"""The CA and the service account token that Kubernetes mounts into the node's own pod."""

import os
from pathlib import Path
from urllib.parse import urlsplit

SERVICE_ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")

_SERVICE_NAMES = ("kubernetes", "kubernetes.default", "kubernetes.default.svc", "kubernetes.default.svc.cluster.local")


def own_api_server() -> str:
    """Return the URL of the API server of the node's own pod, or "" if the node is not in a pod."""
    host, port = os.environ.get("KUBERNETES_SERVICE_HOST", ""), os.environ.get("KUBERNETES_SERVICE_PORT_HTTPS", "443")
    return host and f"https://{f'[{host}]' if ':' in host else host}:{port}"


def read_pod_credentials(url: str, configured_ca: str) -> tuple[str, str]:
    """Return the CA (PEM) that verifies the API server at `url`, and the pod's token or an empty string. Blocks.

    The token is returned only for the pod's own API server, verified by the pod's CA. Otherwise anyone who may
    configure a mount could have the token sent to another server. The files are read each time, as the token rotates.
    """
    parts = urlsplit(url)
    own_hosts = (*_SERVICE_NAMES, os.environ.get("KUBERNETES_SERVICE_HOST", ""))
    if url.rstrip("/") != f"https://{parts.netloc}" or parts.hostname not in own_hosts:
        return configured_ca, ""
    try:
        ca_pem, token = ((SERVICE_ACCOUNT / name).read_text().strip() for name in ("ca.crt", "token"))
    except OSError:
        return configured_ca, ""
    return (ca_pem, token) if configured_ca.strip() in ("", ca_pem) else (configured_ca, "")
