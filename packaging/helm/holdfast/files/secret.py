"""Stores a random cluster secret in an empty Secret, and makes it immutable. A Secret with data is left unchanged.

Arguments: the Secret's name, and the directory with the service account's credentials.
"""

import http.client
import json
import os
import secrets
import ssl
import sys
from pathlib import Path
from typing import Any


def request(method: str, body: str | None = None) -> Any:
    """Send a request for the Secret and return the Secret. Exit after an error, so that the Job retries."""
    credentials = Path(sys.argv[2])
    namespace = (credentials / "namespace").read_text().strip()
    token = (credentials / "token").read_text().strip()
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.load_verify_locations(credentials / "ca.crt")
    port = int(os.environ["KUBERNETES_SERVICE_PORT"])
    connection = http.client.HTTPSConnection(os.environ["KUBERNETES_SERVICE_HOST"], port, timeout=30, context=tls)
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/merge-patch+json"}
    connection.request(method, f"/api/v1/namespaces/{namespace}/secrets/{sys.argv[1]}", body, headers)
    response = connection.getresponse()
    if response.status != http.HTTPStatus.OK:  # the body may quote the secret
        sys.exit(f"{method} of the Secret {sys.argv[1]} returned {response.status} {response.reason}")
    return json.load(response)


if not request("GET").get("data"):
    request("PATCH", json.dumps({"immutable": True, "stringData": {"secret": secrets.token_hex(24)}}))
