"""`-tls-skip-verify`: take the certificate that a node shows, whoever signed it. For trying things out."""

from __future__ import annotations

import socket
import ssl
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from holdfast.client.config import ClientConfig
from holdfast.client.grpc_errors import expired
from holdfast.common.tls import client_context
from holdfast.proto.errors import Unavailable

_HAS_EXPIRED = 10
"""OpenSSL's X509_V_ERR_CERT_HAS_EXPIRED."""


@contextmanager
def unverified(config: ClientConfig) -> Iterator[ClientConfig]:
    """Settings for the first node that answers, with its certificate in the place of the CA's. gRPC always verifies, so
    it is given what it will see; it takes none that has expired. Raises Unavailable when no node shows one that
    will do."""
    refused: Unavailable | None = None
    for target in config.targets:
        host, _, port = target.rpartition(":")
        where = (host.strip("[]"), int(port))
        try:
            certificate = ssl.get_server_certificate(where, timeout=config.timeout_s)
            name = _name(certificate, where, config.timeout_s)
        except (OSError, ValueError) as error:
            if isinstance(error, ssl.SSLCertVerificationError) and error.verify_code == _HAS_EXPIRED:
                refused = expired(target)
            continue
        with tempfile.NamedTemporaryFile("w", suffix=".pem") as file:
            file.write(certificate)
            file.flush()
            yield replace(config, addresses=target, ca_file=Path(file.name), tls_server_name=name)
        return
    raise refused or Unavailable(f"no certificate was shown at {', '.join(config.targets)}. Is the node running?")


def _name(certificate: str, where: tuple[str, int], timeout_s: float) -> str:
    """A name that the certificate is for. Python reads one out to whoever trusts it."""
    context = client_context(cadata=certificate)
    context.check_hostname = False
    with socket.create_connection(where, timeout_s) as plain, context.wrap_socket(plain) as encrypted:
        shown = encrypted.getpeercert() or {}
    names = [str(named[1]) for named in shown.get("subjectAltName", ())]
    return names[0] if names else ""
