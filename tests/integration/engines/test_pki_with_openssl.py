"""The PKI engine end to end: hvac requests certificates, and OpenSSL and TLS connections verify them."""

import socket
import ssl
import subprocess
import threading
import time
from pathlib import Path

import hvac
import pytest
from support.clients.hvac_clients import hvac_client
from support.processes.running import Running, eventually
from support.pytest_plugins.prerequisites import require


@pytest.fixture
def client(running: Running) -> hvac.Client:
    """A client with two mounts: a root CA, and an intermediate CA that issues host certificates."""
    client = hvac_client(running, running.cluster.nodes[-1])
    for path in ("root", "pki"):
        client.sys.enable_secrets_engine("pki", path=path)
        client.sys.tune_mount_configuration(path, max_lease_ttl="87600h")
    pki = client.secrets.pki
    pki.generate_root("internal", "Example Root", {"ttl": "87600h", "key_type": "ec"}, mount_point="root")
    request = pki.generate_intermediate("internal", "Example Below", {"key_type": "rsa"}, mount_point="pki")
    signed = pki.sign_intermediate(request["data"]["csr"], "Example Below", {"ttl": "8760h"}, mount_point="root")
    chain = "\n".join([signed["data"]["certificate"], signed["data"]["issuing_ca"]])
    pki.set_signed_intermediate(chain, mount_point="pki")
    pki.create_or_update_role("web", {"allowed_domains": "localhost", "allow_bare_domains": True, "key_type": "ec"})
    return client


def openssl(*arguments: str | Path) -> str:
    done = subprocess.run([require("openssl"), *map(str, arguments)], capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{done.stdout}\n{done.stderr}"
    return done.stdout + done.stderr


def test_certificate_passes_strict_tls_verification_until_revoked(client: hvac.Client, tmp_path: Path) -> None:
    pki = client.secrets.pki
    made = pki.generate_certificate("web", "localhost", {"ttl": "1h", "format": "pem_bundle"})["data"]
    root = client.session.get(f"{client.url}/v1/root/ca/pem", verify=client.session.verify).text
    files = {name: tmp_path / f"{name}.pem" for name in ("server", "leaf", "root", "below", "crl")}
    files["server"].write_text(made["certificate"])
    files["root"].write_text(root)
    files["below"].write_text(made["issuing_ca"])
    files["leaf"].write_text(pki.read_certificate(made["serial_number"])["data"]["certificate"])

    serving = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    serving.load_cert_chain(files["server"])
    trusting = ssl.create_default_context(cafile=str(files["root"]))
    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=lambda: serving.wrap_socket(listener.accept()[0], server_side=True).close()).start()
        with socket.create_connection(listener.getsockname(), 30) as plain:
            trusting.wrap_socket(plain, server_hostname="localhost").close()

    strictly = ["verify", "-x509_strict", "-CAfile", files["root"], "-untrusted", files["below"]]
    later = ["-attime", str(int(time.time()) + 60)]  # the nodes share this clock, up to rounding
    openssl(*strictly, *later, files["leaf"])

    ask = ["ocsp", "-no_nonce", "-issuer", files["below"], "-cert", files["leaf"], "-reqout", tmp_path / "asked"]
    openssl(*ask)
    answers = []
    for _ in range(2):
        answer = client.session.post(
            f"{client.url}/v1/pki/ocsp",
            data=(tmp_path / "asked").read_bytes(),
            headers={"Content-Type": "application/ocsp-request"},
            verify=client.session.verify,
        )
        (tmp_path / "answer").write_bytes(answer.content)
        told = openssl(
            *ask[:6], "-respin", tmp_path / "answer", "-CAfile", files["root"], "-verify_other", files["below"], *later
        )
        answers.append("revoked" if ": revoked" in told else "good" if ": good" in told else told)
        pki.revoke_certificate(made["serial_number"])
    assert answers == ["good", "revoked"]

    files["crl"].write_text(pki.read_crl())
    done = subprocess.run(
        [require("openssl"), *map(str, [*strictly, *later, "-crl_check", "-CRLfile", files["crl"], files["leaf"]])],
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode != 0
    assert "certificate revoked" in done.stderr


@pytest.mark.parametrize(("mount", "path"), [("raw", "ca/pem"), ("json", "cert/ca")])
def test_if_modified_since_applies_on_a_mount_that_passes_it_through(running: Running, mount: str, path: str) -> None:
    client = hvac_client(running, running.cluster.nodes[-1])
    client.sys.enable_secrets_engine("pki", path=mount)
    client.write(f"{mount}/root/generate/internal", common_name="Root", key_type="ec")

    def fetch(year: int) -> int:
        headers = {"If-Modified-Since": f"Thu, 01 Jan {year} 00:00:00 GMT"}
        url = f"{client.url}/v1/{mount}/{path}"
        return client.session.get(url, headers=headers, verify=client.session.verify).status_code

    assert [fetch(2099), fetch(2099)] == [200, 200]
    client.sys.tune_mount_configuration(mount, passthrough_request_headers=["If-Modified-Since"])
    eventually(lambda: fetch(2099) == 304, "the serving process has seen the certificate")
    assert fetch(2015) == 200
    client.write(f"{mount}/root/rotate/internal", common_name="Next", key_type="ec")
    client.write(f"{mount}/root/replace")
    assert fetch(2099) == 200
