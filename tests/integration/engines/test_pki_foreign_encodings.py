"""Generated CSRs and CAs that are not strict DER: what Vault accepts works here, and OpenSSL accepts the result."""

import base64
import ssl
import subprocess

import hvac
import pytest
from cryptography import x509
from support.inputs.foreign_x509 import HOST, KEY_PEM, Encoder
from support.node.pki import WEB, parsed, pki
from support.pytest_plugins.prerequisites import require
from support.servers.vault_server import vault_server

from holdfast.common.certificates.x509_reader import names_of
from holdfast.engines.pki.encoding import pem
from holdfast.proto.errors import InvalidArgument

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def vault():
    with vault_server() as server:
        yield server.client


def ask_vault(vault, path, **data):
    """Return the response's data, or None if Vault rejects the request."""
    try:
        return vault.write_data(path, data=data)["data"]
    except hvac.exceptions.InvalidRequest, hvac.exceptions.InternalServerError:
        return None


def certified_names(response):
    certificate = parsed(response)
    return certificate.subject, set(certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value)


def openssl(folder, arguments):
    command = [require("openssl"), *arguments.split()]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    return done.stdout + done.stderr


async def test_csrs_that_vault_signs_get_the_same_names(vault):
    vault.sys.enable_secrets_engine("pki")
    ask_vault(vault, "pki/root/generate/internal", common_name="Root", key_type="ec")
    ask_vault(vault, "pki/roles/r", **WEB)
    node = await pki()
    accepted = set()
    rejected = []
    for seed in range(200):
        encoder = Encoder(seed)
        request = {"csr": pem(encoder.csr(), "CERTIFICATE REQUEST"), "ttl": "1h"}
        expected = ask_vault(vault, "pki/sign/r", **request)
        if expected is None:
            continue
        accepted.update(encoder.oddities)
        try:
            signed = await node.ask("update", "pki/sign/r", request)
            verbatim = parsed(await node.ask("update", "pki/sign-verbatim", request))
        except InvalidArgument as error:
            rejected.append((seed, encoder.oddities, error.message))
            continue
        assert certified_names(signed) == certified_names(expected), encoder.oddities
        assert HOST in verbatim.subject.rfc4514_string()  # the strict parser reads it
        assert len(verbatim.extensions) > 0
    assert not rejected
    assert len(accepted) >= 25


async def test_cas_that_vault_imports_issue_and_revoke(vault, tmp_path):
    node = await pki()
    accepted = set()
    for seed in range(30):
        encoder = Encoder(seed)
        ca = encoder.ca()
        mount = f"ca-{seed}"
        bundle = f"{KEY_PEM}{pem(ca)}\n"
        vault.sys.enable_secrets_engine("pki", mount)
        if ask_vault(vault, f"{mount}/config/ca", pem_bundle=bundle) is None:
            continue
        accepted.update(encoder.oddities)
        await node.ask("update", f"sys/mounts/{mount}", {"type": "pki"})
        await node.ask("update", f"{mount}/config/ca", {"pem_bundle": bundle})
        await node.ask("update", f"{mount}/roles/r", WEB)
        leaf = await node.ask("update", f"{mount}/issue/r", {"common_name": HOST})
        assert leaf["ca_chain"] == [pem(ca)]
        assert names_of(ca).subject in ssl.PEM_cert_to_DER_cert(leaf["certificate"])
        # Vault revokes a certificate that it has not stored only if Go finds its issuer and verifies it.
        assert ask_vault(vault, f"{mount}/revoke", certificate=leaf["certificate"]), encoder.oddities

        await node.ask("update", f"{mount}/revoke", {"certificate": leaf["certificate"]})
        assert (await node.ask("read", f"{mount}/cert/{leaf['serial_number']}"))["revocation_time"]
        assert (await node.ask("list", f"{mount}/certs/detailed"))["keys"]
        assert (await node.ask("read", f"{mount}/issuer/default"))["certificate"].strip() == pem(ca)
        (tmp_path / "ca").write_text(pem(ca))
        (tmp_path / "leaf").write_text(leaf["certificate"])
        (tmp_path / "crl").write_text((await node.ask("read", f"{mount}/cert/crl"))["certificate"])
        trust = f"-attime {int(node.time) + 1} -CAfile ca"
        assert "leaf: OK" in openssl(tmp_path, f"verify {trust} leaf"), encoder.oddities
        assert "certificate revoked" in openssl(tmp_path, f"verify {trust} -crl_check -CRLfile crl leaf")
        openssl(tmp_path, "ocsp -no_nonce -issuer ca -cert leaf -reqout request")
        question = base64.b64encode((tmp_path / "request").read_bytes()).decode()
        response = await node.respond("update", f"{mount}/ocsp", {"request": question})
        (tmp_path / "response").write_bytes(response.raw.body)
        verdict = openssl(tmp_path, f"ocsp {trust} -no_nonce -issuer ca -cert leaf -respin response")
        assert "Response verify OK" in verdict, encoder.oddities
        assert "revoked" in verdict, encoder.oddities
    assert len(accepted) >= 14
