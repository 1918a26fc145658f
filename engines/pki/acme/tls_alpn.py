"""The `tls-alpn-01` challenge (RFC 8737): the host presents a certificate that contains the key authorization."""

import asyncio
import hashlib
import ssl

from cryptography import x509

from holdfast.common.tls import create_context
from holdfast.engines.pki.acme.problems import Problem
from holdfast.engines.pki.encoding import PARSE_ERRORS

PROTOCOL = "acme-tls/1"
ACME_IDENTIFIER = x509.ObjectIdentifier("1.3.6.1.5.5.7.1.31")

_DIGEST_HEADER = b"\x04\x20"
"""In DER, an octet string of 32 bytes."""


async def fetch_certificate(address: str, port: int, host: str) -> bytes:
    """Return the host's validation certificate in DER. Raises OSError and Problem."""
    context = create_context(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE  # the certificate is self-signed
    context.set_alpn_protocols([PROTOCOL])
    _, writer = await asyncio.open_connection(address, port, ssl=context, server_hostname=host)
    try:
        session = writer.get_extra_info("ssl_object")
        if session is None or session.selected_alpn_protocol() != PROTOCOL:
            raise Problem("unauthorized", f"the host did not negotiate the protocol {PROTOCOL}")
        return session.getpeercert(binary_form=True) or b""
    finally:
        writer.transport.abort()


def check_certificate(der: bytes, host: str, key_authorization: str) -> None:
    """Raise Problem unless the certificate proves control of the host."""
    try:
        extensions = x509.load_der_x509_certificate(der).extensions
        names = extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        identifier = extensions.get_extension_for_oid(ACME_IDENTIFIER)
    except (*PARSE_ERRORS, x509.InvalidVersion, x509.ExtensionNotFound):
        raise Problem("incorrectResponse", "the host's certificate lacks a valid name or acmeIdentifier") from None
    if len(names) != 1 or [name.lower() for name in names.get_values_for_type(x509.DNSName)] != [host]:
        raise Problem("incorrectResponse", "the host's certificate must name this host and no other")
    expected = _DIGEST_HEADER + hashlib.sha256(key_authorization.encode()).digest()
    if not identifier.critical or identifier.value.public_bytes() != expected:
        raise Problem("incorrectResponse", "the certificate's acmeIdentifier must be critical and match this challenge")
