"""Every API records a client's TLS certificate in the audit log."""

import json
import ssl
from datetime import UTC, datetime
from pathlib import Path

import boto3
import grpc
import pytest
import requests
from botocore.config import Config
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding
from support.processes.running import DEADLINE_S, running_cluster

from holdfast.core.audit.trail import serial_number
from holdfast.proto.v1 import kv_pb2, kv_pb2_grpc


@pytest.mark.slow
def test_read_of_a_secret_is_audited_with_the_certificate(tmp_path: Path) -> None:
    with running_cluster(1) as running, running.client() as client:
        (node,) = running.cluster.nodes
        certificate = running.cluster.certs_dir / f"{node.node_id}.crt"
        key = certificate.with_suffix(".key")
        identity = (str(certificate), str(key))
        ca = running.cluster.ca_file
        url = f"https://{node.api_address}"
        client.kv.put("db", {"value": "a"})
        access = client.logical.write("auth/token/access-key", {"policies": ["root"]}).data
        log = tmp_path / "audit.log"
        client.logical.write("sys/audit/file", {"type": "file", "options": {"file_path": str(log)}})

        bearer = {"Authorization": f"Bearer {running.token}"}
        for path in ("v1/secret/data/db", "v1/secret/data/db", "secrets/db?api-version=7.6"):
            assert requests.get(f"{url}/{path}", headers=bearer, cert=identity, verify=str(ca), timeout=DEADLINE_S).ok
        aws = boto3.client(
            "secretsmanager",
            endpoint_url=url,
            region_name="us-east-1",
            aws_access_key_id=access["access_key_id"],
            aws_secret_access_key=access["secret_access_key"],
            verify=str(ca),
            config=Config(client_cert=identity),
        )
        aws.get_secret_value(SecretId="db")
        aws.close()
        credentials = grpc.ssl_channel_credentials(ca.read_bytes(), key.read_bytes(), certificate.read_bytes())
        with grpc.secure_channel(node.api_address, credentials) as channel:
            message = kv_pb2.GetRequest(mount="secret", path="db")
            kv_pb2_grpc.KvServiceStub(channel).Get(message, metadata=[("x-holdfast-token", running.token)])

        entries = [json.loads(line).get("request", {}) for line in log.read_text().splitlines()]
        serial = str(x509.load_pem_x509_certificate(certificate.read_bytes()).serial_number)
        reads = [entry for entry in entries if entry.get("path") == "secret/data/db"]
        assert [read.get("client_certificate_serial_number") for read in reads] == [serial] * 10


def test_version_2_certificate_does_not_fail_the_entry() -> None:
    key = Ed25519PrivateKey.generate()
    name = x509.Name.from_rfc4514_string("CN=client")
    time = datetime(2020, 1, 1, tzinfo=UTC)
    builder = x509.CertificateBuilder().subject_name(name).issuer_name(name).public_key(key.public_key())
    certificate = builder.serial_number(7).not_valid_before(time).not_valid_after(time).sign(key, None)
    der = certificate.public_bytes(Encoding.DER).replace(bytes.fromhex("a003020102"), bytes.fromhex("a003020101"), 1)
    assert serial_number(ssl.DER_cert_to_PEM_cert(der)) == "unreadable"
