"""The verdicts of OpenSSL and of the OCSP responder."""

import base64
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from functools import lru_cache

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509 import ocsp
from OpenSSL import crypto
from support.node.core_node import CoreNode

VALID = "valid"
REVOKED = "certificate revoked"


@lru_cache(maxsize=256)
def _load(pem: str) -> crypto.X509:
    return crypto.load_certificate(crypto.FILETYPE_PEM, pem.encode())


def verify(
    pem: str,
    roots: Iterable[str],
    now: float,
    chain: Iterable[str] = (),
    crls: Sequence[x509.CertificateRevocationList] = (),
) -> str:
    """Return VALID or OpenSSL's error."""
    store = crypto.X509Store()
    store.set_time(datetime.fromtimestamp(now, UTC))
    for root in roots:
        store.add_cert(_load(root))
    for crl in crls:
        store.add_crl(crl)
        store.set_flags(crypto.X509StoreFlags.CRL_CHECK)
    try:
        crypto.X509StoreContext(store, _load(pem), [_load(ca) for ca in chain]).verify_certificate()
    except crypto.X509StoreContextError as error:
        return str(error)
    return VALID


async def query_ocsp(
    node: CoreNode, certificate: x509.Certificate, issuer: x509.Certificate, path: str = "pki/ocsp"
) -> ocsp.OCSPResponse:
    request = ocsp.OCSPRequestBuilder().add_certificate(certificate, issuer, hashes.SHA256()).build()
    data = {"request": base64.b64encode(request.public_bytes(Encoding.DER)).decode()}
    return ocsp.load_der_ocsp_response((await node.respond("update", path, data, token="")).raw.body)
