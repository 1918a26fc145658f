"""Uses the PKI mount `shards` of `tests/released/data-40ccea7c.tar.gz`.

The revocations of the CA `busy` are spread over shards. `north` and `south` have each revoked the serial number 2.
"""

import base64
from typing import Any
from urllib.parse import quote

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509 import ocsp
from support.processes.http_node import Node
from support.released.ca_hierarchy import parse

_LEAF = {"common_name": "new.example.com", "ttl": "1h"}


def read_issuer(node: Node, name: str) -> x509.Certificate:
    return parse(node.read(f"shards/issuer/{name}")["certificate"])


def read_crl(node: Node, issuer: str) -> x509.CertificateRevocationList:
    crl = x509.load_der_x509_crl(node.read(f"shards/issuer/{issuer}/crl/der"))
    assert crl.is_signature_valid(read_issuer(node, issuer).public_key()), issuer
    return crl


def describe(revoked: x509.RevokedCertificate) -> list[str]:
    """Return the revocation date, followed by the reason if there is one."""
    return [revoked.revocation_date_utc.isoformat(), *(one.value.reason.name for one in revoked.extensions)]


def check_crls(node: Node, facts: dict[str, Any]) -> None:
    for issuer, released in facts["crls"].items():
        crl = read_crl(node, issuer)
        assert {str(revoked.serial_number): describe(revoked) for revoked in crl} == released["entries"], issuer
        assert crl.extensions.get_extension_for_class(x509.CRLNumber).value.crl_number >= released["number"], issuer


def read_ocsp_reason(node: Node, issuer: str, serial: int) -> x509.ReasonFlags | None:
    """Return why a certificate was revoked. The archive has only the serial numbers of some."""
    root = read_issuer(node, issuer)
    own = ocsp.OCSPRequestBuilder().add_certificate(root, root, hashes.SHA256()).build()
    builder = ocsp.OCSPRequestBuilder()
    builder = builder.add_certificate_by_hash(own.issuer_name_hash, own.issuer_key_hash, serial, hashes.SHA256())
    encoded = base64.b64encode(builder.build().public_bytes(Encoding.DER))
    response = ocsp.load_der_ocsp_response(node.read("shards/ocsp/" + quote(encoded, safe="")))
    assert response.certificate_status is ocsp.OCSPCertStatus.REVOKED, issuer
    return response.revocation_reason


def check_ocsp(node: Node, facts: dict[str, Any]) -> None:
    assert read_ocsp_reason(node, "busy", parse(facts["last"]).serial_number) is x509.ReasonFlags.key_compromise
    assert read_ocsp_reason(node, "north", 2) is x509.ReasonFlags.key_compromise
    assert read_ocsp_reason(node, "south", 2) is x509.ReasonFlags.superseded


def check_new_revocation(node: Node, facts: dict[str, Any]) -> None:
    issued = node.write("shards/issue/web", **_LEAF)["certificate"]
    node.write("shards/revoke", certificate=issued)
    serials = {str(revoked.serial_number) for revoked in read_crl(node, "busy")}
    assert serials == {*facts["crls"]["busy"]["entries"], str(parse(issued).serial_number)}


def check(node: Node, facts: dict[str, Any]) -> None:
    check_crls(node, facts)
    check_ocsp(node, facts)
    check_new_revocation(node, facts)
    assert node.rejects("POST", "shards/issuer/disabled/issue/web", **_LEAF), "a disabled key signs"
