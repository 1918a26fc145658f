"""Uses the PKI mount `ca` of `tests/released/data-0b0592b6.tar.gz`.

The roots `first` and `next` signed one intermediate, as `crossed` and `issuing`. `state.check_configuration` compares
the issuers' certificates with those that the release returned.
"""

import base64
import json
from typing import Any
from urllib.parse import quote

import jwt
import requests
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509 import ocsp
from jwt.algorithms import ECAlgorithm
from jwt.utils import base64url_decode
from support.processes.http_node import Node

_ACME_PATH = "/v1/ca/roles/web/acme"
_ACME_URL = f"https://127.0.0.1:1{_ACME_PATH}"
"""The configured address, which ACME requests must sign. Nothing connects to it."""

_LEAF = {"common_name": "app.example.com", "ttl": "1h"}


def parse(pem: str) -> x509.Certificate:
    return x509.load_pem_x509_certificate(pem.encode())


def read_issuer(node: Node, name: str) -> x509.Certificate:
    return parse(node.read(f"ca/issuer/{name}")["certificate"])


class Crl:
    """An issuer's current CRL, with a verified signature. entries: the revocation date of each serial number."""

    def __init__(self, node: Node, issuer: str, route: str = "crl") -> None:
        crl = x509.load_der_x509_crl(node.read(f"ca/issuer/{issuer}/{route}/der"))
        assert crl.is_signature_valid(read_issuer(node, issuer).public_key()), issuer
        self.extensions = {type(extension.value): extension.value for extension in crl.extensions}
        self.number = self.extensions[x509.CRLNumber].crl_number
        self.entries = {str(revoked.serial_number): revoked.revocation_date_utc.isoformat() for revoked in crl}


def check_issuance(node: Node) -> None:
    leaf = node.write("ca/issue/web", **_LEAF)
    parse(leaf["certificate"]).verify_directly_issued_by(read_issuer(node, "issuing"))
    assert read_issuer(node, "next") in [parse(pem) for pem in leaf["ca_chain"]]
    assert node.rejects("POST", "ca/issuer/first/issue/web", **_LEAF), "the issuer's usage has no effect"
    assert node.rejects("POST", "ca/issuer/withdrawn/issue/web", **_LEAF), "a revoked issuer signs"
    assert node.rejects("POST", "ca/issue/web", common_name="app.example.org", ttl="1h"), "no name constraint"


def check_key_without_certificate(node: Node, facts: dict[str, Any]) -> None:
    signed = node.write("ca/issuer/next/sign-intermediate", csr=facts["csr"], use_csr_values=True, ttl="1d")
    imported = node.write("ca/intermediate/set-signed", certificate=signed["certificate"])
    (issuer_id,) = imported["imported_issuers"]
    leaf = node.write(f"ca/issuer/{issuer_id}/issue/web", **_LEAF)
    parse(leaf["certificate"]).verify_directly_issued_by(parse(signed["certificate"]))


def check_crls(node: Node, facts: dict[str, Any]) -> None:
    """Clients ignore a CRL whose number is lower than that of their cached one."""
    for issuer, released in facts["crls"].items():
        complete = Crl(node, issuer)
        assert complete.entries == released["entries"], issuer
        assert complete.number >= released["number"], issuer
        delta = Crl(node, issuer, "crl/delta")
        assert delta.entries.items() <= complete.entries.items(), issuer
        assert delta.number >= released["number"], issuer
        assert delta.extensions[x509.DeltaCRLIndicator].crl_number <= complete.number, issuer


def check_ocsp(node: Node, facts: dict[str, Any]) -> None:
    def read_status(leaf: str, issuer: str) -> ocsp.OCSPCertStatus:
        builder = ocsp.OCSPRequestBuilder()
        builder = builder.add_certificate(parse(facts["leaves"][leaf]), read_issuer(node, issuer), hashes.SHA256())
        encoded = base64.b64encode(builder.build().public_bytes(Encoding.DER))
        return ocsp.load_der_ocsp_response(node.read("ca/ocsp/" + quote(encoded, safe=""))).certificate_status

    assert read_status("good", "issuing") is ocsp.OCSPCertStatus.GOOD
    assert read_status("revoked", "crossed") is ocsp.OCSPCertStatus.REVOKED
    assert read_status("unstored", "issuing") is ocsp.OCSPCertStatus.REVOKED
    assert read_status("early", "first") is ocsp.OCSPCertStatus.REVOKED


def check_leased_certificate(node: Node, facts: dict[str, Any]) -> None:
    serial = str(parse(facts["leaves"]["leased"]).serial_number)
    node.write("sys/leases/revoke", lease_id=facts["lease"])
    node.read("ca/crl/rotate")
    assert Crl(node, "issuing").entries.keys() == facts["crls"]["issuing"]["entries"].keys() | {serial}


def sign(content: Any, key: Any, **header: Any) -> dict[str, str]:
    token = jwt.PyJWS().encode(
        json.dumps(content).encode(), jwt.Key.load(key, header["alg"]), headers={"typ": None, **header}
    )
    protected, payload, signature = token.split(".")
    return {"protected": protected, "payload": payload, "signature": signature}


def post_acme(node: Node, route: str, content: Any, key: Any, **header: Any) -> requests.Response:
    base = f"https://127.0.0.1:{node.port}{_ACME_PATH}"
    with requests.Session() as session:
        session.trust_env = False
        session.verify = node.ca
        nonce = session.get(f"{base}/new-nonce").headers["Replay-Nonce"]
        message = sign(content, key, alg="ES256", nonce=nonce, url=f"{_ACME_URL}/{route}", **header)
        return session.post(f"{base}/{route}", json=message, headers={"Content-Type": "application/jose+json"})


def place_order(node: Node, key: Any, account_url: str) -> int:
    """Return the status of a new order. Its challenges are never started."""
    identifier = {"type": "dns", "value": _LEAF["common_name"]}
    return post_acme(node, "new-order", {"identifiers": [identifier]}, key, kid=account_url).status_code


def check_acme_accounts(node: Node, facts: dict[str, Any]) -> None:
    valid = facts["account"]
    found = post_acme(node, "new-account", {"onlyReturnExisting": True}, valid["key"], jwk=valid["jwk"])
    assert found.status_code == 200
    assert place_order(node, valid["key"], valid["kid"]) == 201
    assert place_order(node, facts["blocked"]["key"], facts["blocked"]["kid"]) in (401, 403)


def check_unused_binding_key(node: Node, facts: dict[str, Any]) -> None:
    key = ec.generate_private_key(ec.SECP256R1())
    jwk = ECAlgorithm.to_jwk(key.public_key(), as_dict=True)
    secret = base64url_decode(facts["binding"]["key"])
    binding = sign(jwk, secret, alg="HS256", kid=facts["binding"]["id"], url=f"{_ACME_URL}/new-account")
    account = {"externalAccountBinding": binding, "termsOfServiceAgreed": True}
    created = post_acme(node, "new-account", account, key, jwk=jwk)
    assert created.status_code == 201, created.text
    assert place_order(node, key, created.headers["Location"]) == 201


def check(node: Node, facts: dict[str, Any]) -> None:
    check_issuance(node)
    check_crls(node, facts)
    check_key_without_certificate(node, facts)
    check_ocsp(node, facts)
    check_leased_certificate(node, facts)
    check_acme_accounts(node, facts)
    check_unused_binding_key(node, facts)
