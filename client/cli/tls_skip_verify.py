"""`-tls-skip-verify`: trusts whatever certificate a node presents. For testing only."""

from __future__ import annotations

import socket
import ssl
from dataclasses import replace

from holdfast.client.config import ClientConfig
from holdfast.client.grpc_errors import expired
from holdfast.common.tls import client_context
from holdfast.proto.errors import Unavailable

WARNING = "TLS certificate verification is disabled: a man-in-the-middle can read the token."

_HAS_EXPIRED = 10
"""OpenSSL's X509_V_ERR_CERT_HAS_EXPIRED."""


def trust_presented_certificate(config: ClientConfig) -> ClientConfig:
    """Return a configuration that trusts the certificate of the first reachable node.

    gRPC cannot skip verification, so the node's own certificate is used as the CA. It still rejects an expired
    certificate. Raises Unavailable if no node presents a usable one.
    """
    failure: Unavailable | None = None
    if not any(map(config.uses_tls, config.targets)):
        return config
    for target in filter(config.uses_tls, config.targets):
        host, _, port = target.rpartition(":")
        address = (host.strip("[]"), int(port))
        try:
            certificate = ssl.get_server_certificate(address, timeout=config.timeout_s)
            name = _name(certificate, address, config.timeout_s)
        except (OSError, ValueError) as error:
            if isinstance(error, ssl.SSLCertVerificationError) and error.verify_code == _HAS_EXPIRED:
                failure = expired(target)
            continue
        return replace(config, addresses=target, ca_file=None, ca_data=certificate, tls_server_name=name)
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
