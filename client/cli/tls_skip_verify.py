"""`-tls-skip-verify`: trusts whatever certificate a node presents. For testing only."""

import ssl
from dataclasses import replace
from typing import cast

from holdfast.client.config import ClientConfig
from holdfast.client.transport.dialer import Dialer
from holdfast.client.transport.grpc_errors import expired
from holdfast.client.transport.proxies import find_route
from holdfast.common.http import ExpiredCertificate
from holdfast.common.tls import client_context, create_context
from holdfast.proto.errors import Unavailable

WARNING = "TLS certificate verification is disabled: a man-in-the-middle can read the token."


def trust_presented_certificate(config: ClientConfig) -> ClientConfig:
    """Return a configuration that trusts the certificate of the first reachable node.

    gRPC cannot skip verification, so the node's own certificate is used as the CA. It still rejects an expired
    certificate. Raises Unavailable if no node presents a usable one.
    """
    failure: Unavailable | None = None
    if not any(map(config.uses_tls, config.targets)):
        return config
    for target in filter(config.uses_tls, config.targets):
        try:
            certificate = _fetch_certificate(config, target)
            name = _name(certificate, config, target)
        except ExpiredCertificate:
            failure = expired(target)
            continue
        except OSError, ValueError:
            continue
        return replace(config, addresses=target, ca_file=None, ca_data=certificate, tls_server_name=name)
    route = find_route(config.url(target), config.proxy_url)
    message = f"no TLS certificate was received from {', '.join(config.targets)}. Is the node running?"
    raise failure or Unavailable(f"{message} {route.describe()}".rstrip())


def _connect(config: ClientConfig, target: str, context: ssl.SSLContext) -> ssl.SSLSocket:
    return cast("ssl.SSLSocket", Dialer(config, context).open_socket(target, config.timeout_s))


def _fetch_certificate(config: ClientConfig, target: str) -> str:
    context = create_context(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    with _connect(config, target, context) as encrypted:
        return ssl.DER_cert_to_PEM_cert(encrypted.getpeercert(binary_form=True) or b"")


def _name(certificate: str, config: ClientConfig, target: str) -> str:
    """Return the certificate's first subject alternative name. `ssl` parses only certificates that it trusts."""
    context = client_context(cadata=certificate)
    context.check_hostname = False
    with _connect(config, target, context) as encrypted:
        peer = encrypted.getpeercert() or {}
    names = [str(named[1]) for named in peer.get("subjectAltName", ())]
    return names[0] if names else ""
