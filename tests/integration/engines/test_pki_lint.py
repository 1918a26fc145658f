"""pkilint finds no violation of RFC 5280 or RFC 6960 in certificates, CRLs and OCSP responses."""

import base64

import pytest
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509 import ocsp
from support.inputs.foreign_x509 import Encoder
from support.node.core_node import CoreNode
from support.node.managed_keys import ECDSA, RSA, open_hsm, register
from support.node.pki import WEB, parsed, pki
from support.servers.softhsm import make_softhsm

from holdfast.engines.pki import PkiEngine
from holdfast.engines.pki.encoding import pem

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore::ResourceWarning")]  # pkilint leaves its input open


@pytest.fixture
def lint(tmp_path, capsys):
    from pkilint.bin import lint_crl, lint_ocsp_response, lint_pkix_cert  # slow to import

    commands = {
        "certificate": (lint_pkix_cert, []),
        "crl": (lint_crl, ["-t", "CRL", "-p", "PKIX"]),
        "ocsp": (lint_ocsp_response, []),
    }

    def findings(kind, content):
        file = tmp_path / kind
        file.write_bytes(content if isinstance(content, bytes) else content["certificate"].encode())
        command, options = commands[kind]
        capsys.readouterr()
        count = command.main(["lint", "-s", "ERROR", *options, str(file)])
        return f"{count}: {capsys.readouterr()}" if count else ""

    return findings


ROLE = {
    **WEB,
    "key_usage": "DigitalSignature",
    "allow_ip_sans": True,
    "allowed_uri_sans": "*",
    "country": "DE",
    "ou": "R&D",
}


@pytest.mark.parametrize("key_type", ["ec", "rsa", "ed25519"])
async def test_output_has_no_errors(lint, key_type):
    await check_output(lint, await pki(ROLE, key_type=key_type, common_name="Example Root"))


@pytest.mark.requires("softhsm2")
@pytest.mark.parametrize("kind", [ECDSA, RSA], ids=["ec", "rsa"])
async def test_output_of_a_key_in_the_hsm_has_no_errors(lint, kind, tmp_path):
    async with open_hsm(make_softhsm(tmp_path)) as hsm:
        node = await CoreNode(engines=[PkiEngine(hsm)], hsm=hsm).bootstrap()
        await node.ask("update", "sys/mounts/pki", {"type": "pki", "config": {"max_lease_ttl": "87600h"}})
        await register(node, "root", kind, grant_to="pki")
        root = {"managed_key_name": "root", "common_name": "Example Root", "ttl": "87600h"}
        await node.ask("update", "pki/root/generate/kms", root)
        await node.ask("update", "pki/roles/r", ROLE)
        await check_output(lint, node)


async def check_output(lint, node):
    urls = ("issuing_certificates", "crl_distribution_points", "ocsp_servers")
    await node.ask("update", "pki/config/urls", {name: f"http://ca.example.com/{name}" for name in urls})
    names = {"alt_names": "ops@a.example.com", "ip_sans": "10.0.0.1,::1", "uri_sans": "https://a.example.com/app"}
    root = await node.ask("read", "pki/cert/ca")
    leaf = await node.ask("update", "pki/issue/r", {"common_name": "a.example.com", **names})
    certificates = [root, leaf]
    for seed in range(4):
        csr = {"csr": pem(Encoder(seed).csr(), "CERTIFICATE REQUEST")}
        certificates.append(await node.ask("update", "pki/sign/r", csr))
    intermediate = {**csr, "common_name": "Example Issuing", "permitted_dns_domains": "example.com"}
    certificates.append(await node.ask("update", "pki/root/sign-intermediate", intermediate))
    for certificate in certificates:
        assert lint("certificate", certificate) == ""

    question = ocsp.OCSPRequestBuilder().add_certificate(parsed(leaf), parsed(root), hashes.SHA256()).build()
    body = {"request": base64.b64encode(question.public_bytes(Encoding.DER)).decode()}
    for _ in ("good", "revoked"):
        assert lint("crl", await node.ask("read", "pki/cert/crl")) == ""
        response = (await node.respond("update", "pki/ocsp", body)).raw.body
        assert ocsp.load_der_ocsp_response(response).serial_number == parsed(leaf).serial_number
        assert lint("ocsp", response) == ""
        await node.ask("update", "pki/revoke", {"serial_number": leaf["serial_number"]})


def test_linter_reports_foreign_encodings(lint):
    assert any(lint("certificate", Encoder(seed).ca()) for seed in range(5))
