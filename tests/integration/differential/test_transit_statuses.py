"""The status of generated transit requests: each operation, on each kind of key, with one malformed parameter."""

import random
from collections.abc import Iterator, Sequence
from typing import Any

import pytest
from support.differential import Servers
from support.differential.statuses import describe, send_to_both

Case = tuple[str, str, dict[str, Any] | None]

DATA = "aGVsbG8="
KEYS: dict[str, dict[str, Any]] = {
    "aes": {},
    "ecdsa": {"type": "ecdsa-p256"},
    "ed25519": {"type": "ed25519"},
    "rsa": {"type": "rsa-2048"},
    "hmac": {"type": "hmac", "key_size": 32},
    "derived": {"derived": True},
    "convergent": {"derived": True, "convergent_encryption": True},
    "derived-ed25519": {"type": "ed25519", "derived": True},
    "exportable": {"exportable": True},
    "rotated": {"type": "ed25519", "exportable": True},
}
NEW_KEYS: Sequence[dict[str, Any]] = (
    *({"type": name} for name in ("x", "hmac", "managed_key")),
    *({"type": "hmac", "key_size": size} for size in (1, 9999)),
    *({"type": name, "derived": True} for name in ("rsa-2048", "ecdsa-p256")),
    {"type": "hmac", "key_size": 32, "derived": True},
    {"type": "ed25519", "derived": True, "convergent_encryption": True},
    {"key_size": 32},
    {"convergent_encryption": True},
    {"auto_rotate_period": 5},
)

PREFIXED = ["", "x", "vault:v1:!", "vault:v1:AAAA", "vault:vx:AAAA", "vault:v9:AAAA", "vault:v1"]
COMMON = {"key_version": [9, -1, 1], "context": ["!", DATA]}
CIPHERTEXT = {"ciphertext": "vault:v1:" + "A" * 64}
DECRYPTION = {"ciphertext": PREFIXED, "padding_scheme": ["x"], "batch_input": [[], "x"]}
OPERATIONS: Sequence[tuple[str, dict[str, Any], dict[str, Any]]] = (
    (
        "encrypt",
        {"plaintext": DATA},
        {
            "nonce": [DATA, "!"],
            "plaintext": ["!", None, "A" * 800],
            "associated_data": ["!", DATA],
            "padding_scheme": ["x"],
            "type": ["x", None],
            "batch_input": [
                [],
                "x",
                [{"plaintext": 1}],
                [{"plaintext": None}],
                [{"plaintext": DATA, "context": DATA}, {"plaintext": DATA}],
            ],
        },
    ),
    ("decrypt", CIPHERTEXT, DECRYPTION),
    ("rewrap", CIPHERTEXT, DECRYPTION),
    ("datakey/plaintext", {}, {"bits": [7], "nonce": [DATA], "padding_scheme": ["x"]}),
    ("datakey/x", {}, {}),
    (
        "sign",
        {"input": DATA},
        {
            "input": ["!", None],
            "hash_algorithm": ["x", "none"],
            "prehashed": [True],
            "signature_algorithm": ["x"],
            "marshaling_algorithm": ["x"],
            "salt_length": ["x", 9999, -5],
            "batch_input": [[], "x"],
        },
    ),
    (
        "verify",
        {"input": DATA, "signature": "vault:v1:AAAA"},
        {
            "signature": PREFIXED,
            "input": ["!"],
            "hmac": ["vault:v1:AAAA"],
            "signature_algorithm": ["x"],
            "prehashed": [True],
            "marshaling_algorithm": ["jws"],
        },
    ),
    ("verify", {"input": DATA, "hmac": "vault:v1:AAAA"}, {"hmac": PREFIXED, "algorithm": ["x"]}),
    ("hmac", {"input": DATA}, {"input": ["!", None], "algorithm": ["x"]}),  # Vault panics on the algorithm none
)
KEY_ACTIONS: dict[str, dict[str, Any]] = {
    "config": {"min_decryption_version": [9, -1], "min_encryption_version": [9, -1], "auto_rotate_period": [5]},
    "trim": {"min_available_version": [9, -1]},
    "csr": {"csr": ["x"]},
    "set-certificate": {"certificate_chain": ["x"]},
}
EXPORTS = ("encryption-key", "signing-key", "hmac-key", "public-key", "certificate-chain", "x")


def variants(body: dict[str, Any], values: dict[str, Any]) -> list[dict[str, Any]]:
    """Return a body, and copies of it with one parameter replaced."""
    return [body, *({**body, name: value} for name in values for value in values[name])]


def cases_of_key(name: str) -> Iterator[Case]:
    for operation, body, values in OPERATIONS:
        if (operation, name) != ("encrypt", "absent"):  # it would create the key
            yield from (("POST", f"{operation}/{name}", one) for one in variants(body, COMMON | values))
    for action, values in KEY_ACTIONS.items():
        yield from (("POST", f"keys/{name}/{action}", one) for one in variants({}, values))
    for kind in EXPORTS:
        yield from (("GET", f"export/{kind}/{name}{version}", None) for version in ("", "/9", "/x", "/1"))
    for path in (f"backup/{name}", f"byok-export/{name}/exportable", f"byok-export/rsa/{name}"):
        yield "GET", path, None
    yield "DELETE", f"keys/{name}", None


def generate_cases() -> Iterator[Case]:
    """Yield requests that do not depend on each other."""
    for name in (*KEYS, "absent"):
        yield from cases_of_key(name)
    for index, body in enumerate(NEW_KEYS):
        yield "POST", f"keys/new-{index}", body
        yield "POST", f"encrypt/upserted-{index}", {**body, "plaintext": DATA}
    yield "POST", "keys/absent/rotate", {}
    yield from (("POST", "restore/absent", body) for body in variants({}, {"backup": ["!", DATA]}))
    imports = variants(
        {"ciphertext": DATA}, {"ciphertext": ["!", "A" * 800], "type": ["x", None], "hash_function": ["x", None]}
    )
    for body in (*imports, {}, {"public_key": "x", "type": "rsa-2048"}):
        yield from (("POST", f"keys/absent/{action}", body) for action in ("import", "import_version"))
    yield from (("POST", f"random/{suffix}", {}) for suffix in ("x", "0", "999999999", "x/8"))
    yield "POST", "random", {"format": "x"}
    yield "POST", "hash/x", {"input": DATA}
    for body in ({}, *variants({"input": DATA}, {"input": ["!", ""], "format": ["x"]})):
        yield "POST", "hash", body


def compare(servers: Servers, cases: Sequence[Case]) -> None:
    with servers.compare("transit-statuses"):
        for path, body in (
            ("sys/mounts/transit", {"type": "transit"}),
            *((f"transit/keys/{name}", body) for name, body in KEYS.items()),
            ("transit/keys/rotated/rotate", {}),
            ("transit/keys/rotated/config", {"min_decryption_version": 2}),
        ):
            assert all(response.status < 300 for response in send_to_both(servers.all, "POST", path, body)), path
        differences = []
        for method, path, sent in cases:
            ours, vault = send_to_both(servers.all, method, f"transit/{path}", sent)
            if ours.status != vault.status:
                differences.append(f"{method} {path} {sent!s:.160}: {describe(ours)}; Vault: {describe(vault)}")
        assert not differences, "\n".join(differences)


def test_sample_of_malformed_requests(servers: Servers) -> None:
    compare(servers, random.Random(1).sample(list(generate_cases()), 150))


@pytest.mark.slow
@pytest.mark.exhaustive
def test_all_malformed_requests(servers: Servers) -> None:
    compare(servers, list(generate_cases()))
