"""The provider for Google Cloud KMS: Google's client against a server with its published protocol on loopback."""

import ipaddress
import json
import os
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from support.fakes.cloud_kms import CloudKms, cloud_kms
from support.inputs.client_certificates import Authority
from support.node.providers import KEY, ByProcess, binding_of, failure_of

from holdfast.cluster.seal.providers import gcpckms
from holdfast.cluster.seal.providers.contract import Health
from holdfast.cluster.seal.providers.credentials import GcpCkmsCredentials
from holdfast.cluster.seal.providers.gcpckms import GCPCKMS
from holdfast.common.google_credentials import parse_credentials
from holdfast.proto.errors import InvalidArgument

BINDING = binding_of("gcpckms")
PLACE = {"project": "shop", "region": "global", "key_ring": "holdfast", "crypto_key": "seal"}
NAME = "projects/shop/locations/global/keyRings/holdfast/cryptoKeys/seal"


@pytest.fixture(scope="module")
def kms(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CloudKms]:
    with cloud_kms(tmp_path_factory.mktemp("kms")) as server:
        server.keys[NAME] = bytes(32)
        yield server


def provider(kms: CloudKms, credentials_file: Path | None = None, **changes: str) -> ByProcess:
    credentials = GcpCkmsCredentials(credentials_file=str(credentials_file or kms.credentials_file))
    return ByProcess("gcpckms", {**PLACE, "endpoint": kms.address, **changes}, credentials)


def test_wrap_round_trips_bound_to_cluster(kms: CloudKms, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH", str(kms.ca_file))
    one = provider(kms)
    blob = one.wrap(KEY, BINDING)
    assert one.unwrap(blob, BINDING) == KEY
    assert not one.is_outdated(blob, BINDING)
    monkeypatch.setattr(kms, "was_rotated", True)
    assert one.is_outdated(blob, BINDING)
    assert failure_of(one, binding_of("gcpckms", cluster_id="c-2"), blob).health is Health.WRONG_KEY


def test_the_systems_cas_are_trusted(kms: CloudKms, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH", raising=False)
    monkeypatch.setenv("SSL_CERT_FILE", str(kms.ca_file))
    one = provider(kms)
    assert one.unwrap(one.wrap(KEY, BINDING), BINDING) == KEY


def test_a_data_key_of_vaults_seal_is_unwrapped_without_associated_data(kms: CloudKms) -> None:
    wrapped = bytes(12) + AESGCM(kms.keys[NAME]).encrypt(bytes(12), KEY, None)
    script = f"""
import sys
from holdfast.cluster.seal.providers.credentials import GcpCkmsCredentials
from holdfast.cluster.seal.providers.gcpckms import GCPCKMS
credentials = GcpCkmsCredentials(credentials_file={str(kms.credentials_file)!r})
provider = GCPCKMS.open({PLACE | {"endpoint": kms.address}!r}, credentials, "")
sys.stdout.buffer.write(provider.unwrap_vault_key({wrapped!r}, ""))
"""
    environment = os.environ | {"GRPC_DEFAULT_SSL_ROOTS_FILE_PATH": str(kms.ca_file)}  # gRPC reads it once per process
    result = subprocess.run([sys.executable, "-P", "-c", script], env=environment, capture_output=True, check=True)
    assert result.stdout == KEY


@pytest.mark.parametrize(
    ("source", "trust"),
    [("credentials_file", "REQUESTS_CA_BUNDLE"), ("GOOGLE_APPLICATION_CREDENTIALS", "SSL_CERT_FILE")],
)
def test_workload_identity_federation_is_accepted_under_a_ca_without_key_usage(
    kms: CloudKms, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, source: str, trust: str
) -> None:
    class TokenExchange(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            has_token = b"subject_token=of-the-node" in self.rfile.read(int(self.headers["Content-Length"]))
            self.send_response(200 if has_token else 400)
            body = b'{"access_token": "exchanged", "expires_in": 3600}'
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    monkeypatch.setenv("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH", str(kms.ca_file))
    (tmp_path / "token").write_text("of-the-node")
    authority = Authority()
    certificate = authority.issue(names=[x509.IPAddress(ipaddress.ip_address("127.0.0.1"))])
    (tmp_path / "server.pem").write_text(certificate.pem + certificate.key_pem)
    (tmp_path / "ca.pem").write_text(authority.pem)
    for variable in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setenv(trust, str(tmp_path / "ca.pem"))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "server.pem")
    with HTTPServer(("127.0.0.1", 0), TokenExchange) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        info = {
            "type": "external_account", "audience": "pool", "subject_token_type": "jwt",
            "token_url": f"https://127.0.0.1:{server.server_port}", "credential_source": {"file": f"{tmp_path}/token"},
        }  # fmt: skip
        (file := tmp_path / "federation.json").write_text(json.dumps(info))
        file.chmod(0o600)
        threading.Thread(target=server.handle_request, daemon=True).start()
        monkeypatch.setenv("GOOGLE_APPLICATION_CREDENTIALS", str(file))
        credentials = GcpCkmsCredentials(credentials_file=str(file) if source == "credentials_file" else "")
        assert ByProcess("gcpckms", {**PLACE, "endpoint": kms.address}, credentials).wrap(KEY, BINDING)


def test_user_and_impersonated_credentials_are_parsed() -> None:
    user = {"type": "authorized_user", "client_id": "a", "client_secret": "b", "refresh_token": "c"}
    url = "https://127.0.0.1:1/v1/projects/-/serviceAccounts/seal@shop.invalid:generateAccessToken"
    info = {
        "type": "impersonated_service_account",
        "source_credentials": user,
        "service_account_impersonation_url": url,
    }
    assert parse_credentials(user).refresh_token == "c"
    assert parse_credentials(info).service_account_email == "seal@shop.invalid"


def test_invalid_key_file_is_reported_without_content(kms: CloudKms, tmp_path: Path) -> None:
    file = tmp_path / "wrong.json"
    file.write_text('{"private_key": "s3cr3t"}')
    file.chmod(0o600)
    assert failure_of(provider(kms, file), BINDING, secret="s3cr3t").health is Health.MISCONFIGURED


@pytest.mark.parametrize(
    ("code", "unwraps", "health"),
    [
        ("NOT_FOUND", False, Health.MISCONFIGURED),
        ("UNAUTHENTICATED", True, Health.REJECTED),
        ("FAILED_PRECONDITION", True, Health.UNREACHABLE),
        ("INVALID_ARGUMENT", False, Health.MISCONFIGURED),
        ("RESOURCE_EXHAUSTED", False, Health.UNREACHABLE),
    ],
)
def test_kms_statuses_are_classified(code: str, health: Health, *, unwraps: bool) -> None:
    assert gcpckms._error_of(code, unwraps=unwraps).health is health


@pytest.mark.parametrize("given", [{}, {**PLACE, "key_ring": "a/b"}, {**PLACE, "endpoint": "http://kms.example.org"}])
def test_invalid_parameters_are_rejected(given: dict[str, str]) -> None:
    with pytest.raises(InvalidArgument):
        GCPCKMS.checked(given)
