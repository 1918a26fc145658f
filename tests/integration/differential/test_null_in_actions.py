"""null in each parameter that Vault's OpenAPI document lists for an action."""

import random
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from support.differential import Servers
from support.differential.comparison import Response
from support.differential.session import Server
from support.differential.statuses import describe, send_to_both

Body = dict[str, Any]
Action = tuple[str, Body | Callable[[Server], Body]]

DATA = "aGVsbG8="
KEY = ec.generate_private_key(ec.SECP256R1())
CSR = (
    x509.CertificateSigningRequestBuilder()
    .subject_name(x509.Name.from_rfc4514_string("CN=app.example.test"))
    .sign(KEY, hashes.SHA256())
    .public_bytes(serialization.Encoding.PEM)
    .decode()
)
SSH_KEY = KEY.public_key().public_bytes(serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH).decode()
LEAF = {"common_name": "app.example.test", "ttl": "1h"}
ADDRESS = {"ip": "192.0.2.1"}
INPUT = {"input": DATA}
PLAINTEXT = {"plaintext": DATA}

SETUP: Mapping[str, Body] = {
    **{f"sys/mounts/{name}": {"type": name} for name in ("transit", "pki", "ssh")},
    **{f"sys/auth/{name}": {"type": name} for name in ("approle", "userpass")},
    "transit/keys/aes": {},
    "transit/keys/rsa": {"type": "rsa-2048"},
    "pki/root/generate/internal": {"common_name": "Root", "key_type": "ec", "ttl": "700h", "issuer_name": "next"},
    "pki/roles/app": {"allow_any_name": True, "key_type": "ec", "ttl": "1h"},
    "ssh/config/ca": {"key_type": "ed25519"},
    "ssh/roles/ca": {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "*", "default_user": "ada"},
    "ssh/roles/otp": {"key_type": "otp", "default_user": "ada", "cidr_list": "192.0.2.0/24"},
    "auth/userpass/users/ada": {"password": "secret"},
    "auth/approle/role/app": {"token_ttl": "1h"},
}
NOT_COMPARED = {
    "cert_metadata",  # Vault Enterprise only
}


def from_response(path: str, body: Body, field: str, name: str = "", **more: Any) -> Callable[[Server], Body]:
    """Return a function that builds a body from a dotted field of a new response. name: the parameter's name."""

    def build(server: Server) -> Body:
        headers = {"X-Vault-Wrap-TTL": "300"} if field.startswith("wrap_info") else {}
        value = server.send("POST", path, body, headers).body
        for part in field.split("."):
            value = value[part]
        return {name or part: value, **more}

    return build


def approle_credentials(server: Server) -> Body:
    role_id = server.send("GET", "auth/approle/role/app/role-id").body["data"]["role_id"]
    return from_response("auth/approle/role/app/secret-id", {}, "data.secret_id", role_id=role_id)(server)


def crls(server: Server) -> Body:
    return {"crl_number": 5, "crls": [server.send("GET", "pki/issuer/default/crl").body["data"]["crl"]]}


NEW_TOKEN = ("auth/token/create", {"policies": ["app"], "ttl": "1h"})
ACTIONS: Sequence[Action] = (
    *((f"transit/encrypt/{key}", PLAINTEXT) for key in ("aes", "rsa")),
    *(
        (f"transit/{action}/{key}", from_response(f"transit/encrypt/{key}", PLAINTEXT, "data.ciphertext"))
        for action in ("decrypt", "rewrap")
        for key in ("aes", "rsa")
    ),
    *((f"transit/{path}", {}) for path in ("datakey/plaintext/aes", "keys/rsa/csr", "random", "random/8")),
    *((f"transit/{path}", INPUT) for path in ("sign/rsa", "hmac/aes", "hmac/aes/sha2-512", "hash", "hash/sha2-512")),
    ("transit/verify/rsa", from_response("transit/sign/rsa", INPUT, "data.signature", **INPUT)),
    ("transit/verify/aes", from_response("transit/hmac/aes", INPUT, "data.hmac", **INPUT)),
    ("sys/tools/random", {}),
    ("sys/tools/hash", INPUT),
    ("pki/issue/app", LEAF),
    *(
        (f"pki/{path}", {**LEAF, "csr": CSR})
        for path in ("sign/app", "sign-verbatim", "issuer/default/sign-verbatim", "root/sign-intermediate")
    ),
    *((f"pki/{kind}/generate/exported", {**LEAF, "key_type": "ec"}) for kind in ("root", "intermediate", "keys")),
    ("pki/intermediate/generate/existing", LEAF),
    ("pki/issuer/default/resign-crls", crls),
    ("pki/root/replace", {}),
    ("pki/revoke", from_response("pki/issue/app", LEAF, "data.serial_number")),
    ("ssh/sign/ca", {"public_key": SSH_KEY}),
    ("ssh/issue/ca", {"key_type": "ed25519"}),
    *((f"ssh/{path}", ADDRESS) for path in ("creds/otp", "lookup")),
    ("auth/userpass/login/ada", {"password": "secret"}),
    ("auth/approle/role/app/secret-id", {}),
    ("auth/approle/login", approle_credentials),
    *(
        (f"sys/wrapping/{action}", from_response("sys/wrapping/wrap", INPUT, "wrap_info.token"))
        for action in ("lookup", "unwrap", "rewrap")
    ),
    *(
        (f"sys/leases/{action}", from_response("ssh/creds/otp", ADDRESS, "lease_id"))
        for action in ("lookup", "renew", "revoke")
    ),
    ("sys/leases/revoke-prefix/ssh", {}),
    *(
        (f"auth/token/{action}", from_response(*NEW_TOKEN, "auth.client_token", "token"))
        for action in ("lookup", "renew", "revoke", "revoke-orphan")
    ),
    ("auth/token/renew-accessor", from_response(*NEW_TOKEN, "auth.accessor")),
    ("sys/capabilities-self", {"paths": ["app"]}),
)


def parameters_of(document: Mapping[str, Any], path: str) -> list[str]:
    """Return the names of the parameters of a write, from an OpenAPI document."""
    matching = (
        pattern
        for pattern, operations in document["paths"].items()
        if "post" in operations and re.fullmatch(re.sub(r"\{.*?\}", "[^/]+", pattern), f"/{path}")
    )
    body = document["paths"][min(matching, key=lambda pattern: pattern.count("{"))]["post"]["requestBody"]
    schema = document["components"]["schemas"][body["content"]["application/json"]["schema"]["$ref"].split("/")[-1]]
    return sorted(set(schema["properties"]) - NOT_COMPARED)


def outcome(response: Response) -> tuple[Any, ...]:
    """Return the status, the result of a verification, and the extensions of a certificate that restrict it."""
    data = (response.body or {}).get("data") or {}
    extensions = {}
    if pem := data.get("certificate"):
        for extension in x509.load_pem_x509_certificate(pem.encode()).extensions:
            if not isinstance(extension.value, x509.SubjectKeyIdentifier | x509.AuthorityKeyIdentifier):
                extensions[type(extension.value)] = extension.value
    return response.status, data.get("valid"), extensions


def compare(servers: Servers, sample_size: int | None) -> None:
    with servers.compare("null-parameters"):
        for path, body in SETUP.items():
            assert all(response.status < 300 for response in send_to_both(servers.all, "POST", path, body)), path
        document = servers.all[1].send("GET", "sys/internal/specs/openapi").body
        cases = [(path, body, name) for path, body in ACTIONS for name in parameters_of(document, path)]
        differences = []
        for path, base, name in random.Random(1).sample(cases, sample_size) if sample_size else cases:

            def with_null(server: Server, base: Any = base, name: str = name) -> Body:
                return {**(base(server) if callable(base) else base), name: None}

            ours, vault = send_to_both(servers.all, "POST", path, with_null)
            actual, expected = outcome(ours), outcome(vault)
            if path.endswith("sign-verbatim") and name == "key_usage":  # Vault's certificate allows every usage
                assert x509.KeyUsage not in expected[2]
                assert actual[2].pop(x509.KeyUsage).digital_signature
            if actual != expected:
                details = f" {actual} != {expected}" if ours.status == vault.status else ""
                differences.append(f"{path} {name}: {describe(ours)}; Vault: {describe(vault)}{details}")
        assert not differences, "\n".join(differences)


def test_null_in_a_sample_of_parameters(servers: Servers) -> None:
    compare(servers, 100)


@pytest.mark.slow
@pytest.mark.exhaustive
def test_null_in_every_parameter(servers: Servers) -> None:
    compare(servers, None)
