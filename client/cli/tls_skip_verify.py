"""`-tls-skip-verify`: trusts whatever certificate a node presents. For testing only."""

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
    """Yield a configuration that trusts the certificate of the first reachable node.

    gRPC cannot skip verification, so the node's own certificate is used as the CA. It still rejects an expired
    certificate. Raises Unavailable if no node presents a usable one.
    """
    failure: Unavailable | None = None
    for target in config.targets:
        host, _, port = target.rpartition(":")
        address = (host.strip("[]"), int(port))
        try:
            certificate = ssl.get_server_certificate(address, timeout=config.timeout_s)
            name = _name(certificate, address, config.timeout_s)
        except (OSError, ValueError) as error:
            if isinstance(error, ssl.SSLCertVerificationError) and error.verify_code == _HAS_EXPIRED:
                failure = expired(target)
            continue
        with tempfile.NamedTemporaryFile("w", suffix=".pem") as file:
            file.write(certificate)
            file.flush()
            yield replace(config, addresses=target, ca_file=Path(file.name), tls_server_name=name)
        return
    raise failure or Unavailable(
        f"no TLS certificate was received from {', '.join(config.targets)}. Is the node running?"
    )


def _name(certificate: str, where: tuple[str, int], timeout_s: float) -> str:
    """Return the certificate's first subject alternative name. `ssl` parses only certificates that it trusts."""
    context = client_context(cadata=certificate)
    context.check_hostname = False
    with socket.create_connection(where, timeout_s) as plain, context.wrap_socket(plain) as encrypted:
        peer = encrypted.getpeercert() or {}
    names = [str(named[1]) for named in peer.get("subjectAltName", ())]
    return names[0] if names else ""
