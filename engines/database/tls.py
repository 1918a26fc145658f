"""Loads and validates the certificates of a database connection."""

import ssl

from holdfast.common.memory_file import memory_file
from holdfast.common.tls import client_context
from holdfast.engines.database.driver import Tls
from holdfast.proto.errors import InvalidArgument


def check_tls(tls: Tls) -> None:
    """Raise InvalidArgument unless the CAs, the client certificate and its key can be loaded."""
    if not (tls.ca or tls.certificate or tls.private_key):
        return
    try:
        context = client_context(cadata=tls.ca or None)
    except ssl.SSLError, ValueError, TypeError:
        raise InvalidArgument("tls_ca contains no PEM-encoded certificate", field="tls_ca") from None
    load_client_certificate(context, tls)


def load_client_certificate(context: ssl.SSLContext, tls: Tls) -> None:
    """Add the client certificate, if there is one, to a context. Raises InvalidArgument."""
    if not (tls.certificate or tls.private_key):
        return
    try:
        with memory_file(tls.certificate.encode()) as certificate, memory_file(tls.private_key.encode()) as key:
            context.load_cert_chain(certificate, key, password="")
    except ssl.SSLError, ValueError:
        raise InvalidArgument(
            "the client certificate cannot be loaded: send a PEM certificate and its unencrypted key, together in"
            " tls_certificate_key or as tls_certificate and private_key",
            field="tls_certificate_key",
        ) from None
