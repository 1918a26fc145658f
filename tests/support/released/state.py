"""Uses everything in `tests/released/data-facea219.tar.gz`. `facts` is what the release returned when it wrote it."""

import base64
import time
from datetime import UTC, datetime
from typing import Any
from urllib.parse import parse_qs, urlsplit

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.twofactor.totp import TOTP
from support.processes.http_node import Node
from support.processes.running import eventually

PLAIN, CARD = base64.b64encode(b"plain text 1").decode(), "1111-2222-3333-4444"
AZURE_KINDS = ("secrets", "keys", "certificates")

FIRST_EXPIRY_S = datetime(2035, 12, 1, tzinfo=UTC).timestamp()
"""From about then on, the archive's soft-deleted objects are purged, and its tokens and certificates expire."""


def code(url: str) -> str:
    secret = parse_qs(urlsplit(url).query)["secret"][0]
    return TOTP(base64.b32decode(secret), 6, hashes.SHA1(), 30).generate(time.time()).decode()


def contains(now: Any, then: Any) -> bool:
    """A later version may add fields, and use Vault's forms: null or nothing if empty, and a number for seconds."""
    if now is None:
        return then in (None, "", [], {})
    if isinstance(now, dict) and isinstance(then, dict):
        return all(contains(now.get(name), value) for name, value in then.items())
    return now == then or (type(now) is int and f"{now}s" == then)


def check_configuration(node: Node, facts: dict[str, Any]) -> None:
    for path, then in facts["configured"].items():
        assert contains(now := node.read(path), then), f"{path}: was {then}, is {now}"


def check_transit_decrypts(node: Node, facts: dict[str, Any]) -> None:
    for name, ciphertext in facts["ciphertexts"].items():
        assert node.write(f"transit/decrypt/{name}", ciphertext=ciphertext)["plaintext"] == PLAIN, name


def check_transit(node: Node, facts: dict[str, Any]) -> None:
    check_transit_decrypts(node, facts)
    for name, signature in facts["signatures"].items():
        for one in (signature, node.write(f"transit/sign/{name}", input=PLAIN)["signature"]):
            assert node.write(f"transit/verify/{name}", input=PLAIN, signature=one)["valid"], name
    assert node.write("transit/hmac/aes", input=PLAIN, key_version=1)["hmac"] == facts["hmac"]
    assert node.write("transit/encrypt/aes", plaintext=PLAIN)["ciphertext"].startswith("vault:v2:")
    assert node.write("transit/encrypt/convergent", plaintext=PLAIN, context=PLAIN)["ciphertext"] == facts["convergent"]


def check_pki(node: Node, facts: dict[str, Any]) -> None:
    ca, crl = x509.load_pem_x509_certificate(facts["ca"].encode()), x509.load_der_x509_crl(node.read("pki/crl"))
    assert crl.is_signature_valid(ca.public_key())
    assert [entry.serial_number for entry in crl] == [int(facts["revoked"].replace(":", ""), 16)]
    issued = node.write("pki/issue/web", common_name="new.example.com", ttl="1h")["certificate"]
    x509.load_pem_x509_certificate(issued.encode()).verify_directly_issued_by(ca)


def check_ssh_totp_transform(node: Node, facts: dict[str, Any]) -> None:
    signed = serialization.load_ssh_public_identity(
        node.write("ssh/issue/ops", key_type="ed25519", ttl="1h")["signed_key"].strip().encode()
    )
    signed.verify_cert_signature()
    assert signed.signature_key() == serialization.load_ssh_public_key(facts["ssh"].encode())
    assert node.write("totp/code/user1", code=code(facts["totp"]))["valid"]
    for name, value in facts["encoded"].items():
        assert node.write("transform/decode/pay", transformation=name, value=value)["decoded_value"] == CARD, name


def check_logins(node: Node, facts: dict[str, Any]) -> None:
    def login(path: str, body: Any, headers: dict[str, str] | None = None, **options: Any) -> Any:
        return node.ok("POST", f"/v1/auth/{path}", body, headers=headers or {}, **options)["client_token"]

    (cert := node.root / "client.pem").write_text(facts["client"])
    eventually(lambda: node.accepts("POST", "/v1/auth/cert/login", {}, headers={}, cert=cert), "the cert login works")
    assert not login("userpass/login/user1", {"password": "pw-1"}), "MFA is not enforced"
    tokens = facts["tokens"] | {
        "cert": login("cert/login", {}, cert=cert),
        "jwt": login("jwt/login", {"role": "ci", "jwt": facts["jwt"]}),
        "approle": login("approle/login", facts["approle"]),
        "mfa": login("userpass/login/user1", {"password": "pw-1"}, {"X-Vault-MFA": f"phone:{code(facts['mfa'])}"}),
    }
    for name, token in tokens.items():
        statuses = [
            node.http(verb, "/v1/secret/data/app", headers={"X-Vault-Token": token})[0] for verb in ("GET", "DELETE")
        ]
        assert statuses == [403 if name == "office" else 200, 403], f"{name}: {statuses}"


def check_aws(node: Node, facts: dict[str, Any]) -> None:
    aws = node.aws(facts["access_key"])
    for stage, value in {"AWSPREVIOUS": "one", "AWSCURRENT": "two", "AWSPENDING": "three", "canary": "three"}.items():
        found = aws.get_secret_value(SecretId=facts["arn"], VersionStage=stage)
        assert found["SecretString"] == value, stage
        assert stage in facts["stages"][found["VersionId"]], stage
    assert aws.describe_secret(SecretId="/prod/db")["Tags"] == [{"Key": "team", "Value": "a"}]
    assert aws.get_secret_value(SecretId="binary")["SecretBinary"] == b"\0\xff"


def check_azure(node: Node, facts: dict[str, Any]) -> None:
    for kind in AZURE_KINDS:
        assert node.http("GET", f"/{kind}/gone-{kind}?api-version=7.5")[0] == 404, kind
        node.azure("POST", f"deleted{kind}/gone-{kind}/recover")
    then = facts["azure"]
    assert contains(
        node.azure("GET", "secrets/gone-secrets"),
        {"value": "azure value", "contentType": "text/plain", "tags": {"team": "a"}},
    )
    assert (
        node.azure("POST", f"keys/gone-keys/{then['version']}/decrypt", alg="RSA-OAEP-256", value=then["ciphertext"])[
            "value"
        ]
        == PLAIN
    )
    assert node.azure("GET", "certificates/gone-certificates")["cer"] == then["cer"]


def check(node: Node, facts: dict[str, Any]) -> None:
    parts = [check_configuration, check_transit, check_ssh_totp_transform]
    if time.time() < FIRST_EXPIRY_S:
        parts += [check_pki, check_logins, check_aws, check_azure]
    for part in parts:
        part(node, facts)
