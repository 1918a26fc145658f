"""The most expensive known requests, each at its documented size limit (docs/reference/limits.md)."""

import base64
import itertools
import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from typing import Any

from holdfast.common.aws_signing import sign_with_token
from holdfast.proto.v1 import kv_pb2

KIB = 1024
MIB = 1024 * KIB

_SECRET = "/v1/secret/data/stalls"  # noqa: S105  (a path)
_LOGIN = "/v1/auth/userpass/login/nobody"
_KV = "/holdfast.v1.KvService"
_FORM = {"Content-Type": "application/x-www-form-urlencoded"}


@dataclass(frozen=True)
class ExpensiveRequest:
    """A request to measure.

    method: an HTTP method, or "gRPC" for a unary call whose message is `body`.
    prepare: runs before each measurement, so that no round benefits from data cached by an earlier round.
    """

    name: str
    method: str
    path: str
    body: bytes = field(default=b"", repr=False)
    token: str = field(default="", repr=False)
    headers: Mapping[str, str] = field(default_factory=dict)
    prepare: Callable[[], object] = lambda: None


def _fill(head: bytes, items: Iterable[bytes], tail: bytes, size: int) -> bytes:
    """Join as many items with commas as fit into `size` bytes."""
    parts, room = [], size - len(head) - len(tail)
    for item in items:
        if (room := room - len(item) - 1) < 0:
            break
        parts.append(item)
    return head + b",".join(parts) + tail


def _secrets() -> Mapping[str, bytes]:
    """Return request bodies that write a 1 MiB secret, keyed by the kind of content."""

    def array(items: Iterable[bytes]) -> bytes:
        return _fill(b'{"data":{"a":[', items, b"]}}", MIB - 16)  # leaves space for a patch

    return {
        "text": array([b'"%b"' % (b"x" * (MIB - 100))]),
        "numbers": array(itertools.chain([b"1.10", b'"\\ud83d\\ude00"'], itertools.repeat(b"0"))),
        "spelled numbers": array(itertools.chain([b"1e+16"], itertools.repeat(b"1e1"))),
        "nested arrays": array(itertools.repeat(b"[" * 90 + b"]" * 90)),
        "empty arrays": array(itertools.chain([b"1e-07"], itertools.repeat(b"[]"))),
        "long integers": array(itertools.repeat(b"9" * 4300)),
        "names": _fill(b'{"data":{', (b'"%x":0' % number for number in itertools.count()), b"}}", MIB),
    }


def _untag(name: str, session_token: str, *, valid: bool) -> ExpensiveRequest:
    """Return an AWS Secrets Manager UntagResource request with 250,000 tag keys, signed with `session_token`."""
    keys = [f"{number:x}" for number in range(250_000)]
    body = json.dumps({"SecretId": "a", "TagKeys": keys}, separators=(",", ":")).encode()
    headers: dict[str, str] = {}

    def sign() -> None:  # before each round, because a signature expires
        headers.update(sign_with_token("UntagResource", body, session_token, datetime.now(UTC)))

    return ExpensiveRequest(name, "POST", "/", body, session_token if valid else "", headers, sign)


def unauthenticated_requests() -> Iterator[ExpensiveRequest]:
    """Yield requests without a token. They need no setup, but logins do more work if `userpass` is enabled."""
    numbers = _secrets()["numbers"]
    most_values = _fill(b'{"a":[', itertools.repeat(b"1e1", 4000), b'],"b":"%b"}' % (b"\\ud83d\\ude00" * 20_000), MIB)
    longest_integers = _fill(b'{"a":[', itertools.repeat(b"9" * 255), b"]}", 256 * KIB)
    percent_signs = b"a=%" + b"%41" * 4000 + b"\\" * (240 * KIB)
    azure = {"Authorization": "Bearer unknown"}
    aws = {"X-Amz-Target": "secretsmanager.PutSecretValue"}
    yield ExpensiveRequest("Vault: 1 MiB of numbers", "POST", _SECRET, numbers)
    yield ExpensiveRequest("Vault: 4,000 values in 256 KiB", "POST", _SECRET, most_values)
    yield ExpensiveRequest("Vault: 256 KiB of long integers", "POST", _SECRET, longest_integers)
    yield ExpensiveRequest("Vault: login with 4,000 values in 256 KiB", "POST", _LOGIN, most_values)
    yield ExpensiveRequest("Vault: form of 256 KiB", "POST", _LOGIN, percent_signs, headers=_FORM)
    yield ExpensiveRequest("Vault: OCSP path of 15 KiB", "GET", "/v1/pki/" + "/ocsp" * 3000 + "/!")
    yield ExpensiveRequest("Azure: login form of 256 KiB", "POST", "/adfs/oauth2/token", percent_signs, headers=_FORM)
    yield ExpensiveRequest("Azure: 1 MiB of numbers", "PUT", "/secrets/a?api-version=7.6", numbers, headers=azure)
    yield ExpensiveRequest("AWS: 2 MiB, unsigned", "POST", "/", numbers * 2, headers=aws)
    yield _untag("AWS: 250,000 tag keys, invented token", "invented", valid=False)
    put = kv_pb2.PutRequest(path="stalls", data=numbers).SerializeToString()
    batch = kv_pb2.BatchGetRequest(requests=[kv_pb2.GetRequest()]).SerializeToString()
    watch = kv_pb2.WatchRequest(paths=[""]).SerializeToString()
    yield ExpensiveRequest("gRPC: 1 MiB of numbers", "gRPC", f"{_KV}/Put", put)
    yield ExpensiveRequest("gRPC: batch of 131,072 reads", "gRPC", f"{_KV}/BatchGet", batch * (128 * KIB))
    yield ExpensiveRequest("gRPC: watch of 131,072 paths", "gRPC", f"{_KV}/Watch", watch * (128 * KIB))


def authenticated_requests(
    token: str, write: Callable[[str, Mapping[str, Any] | bytes], Mapping[str, Any]]
) -> Iterator[ExpensiveRequest]:
    """Yield requests with a root token. `write` sends the setup writes to paths below /v1/."""

    def post(name: str, path: str, data: Mapping[str, Any]) -> ExpensiveRequest:
        return ExpensiveRequest(name, "POST", f"/v1/{path}", json.dumps(data).encode(), token)

    write("sys/auth/userpass", {"type": "userpass"})
    for engine in ("transit", "database"):
        write(f"sys/mounts/{engine}", {"type": engine})
    for kind, body in _secrets().items():
        store = partial(write, _SECRET.removeprefix("/v1/"), body)
        yield ExpensiveRequest(f"Vault: write 1 MiB of {kind}", "POST", _SECRET, body, token)
        yield ExpensiveRequest(f"Vault: read 1 MiB of {kind}", "GET", _SECRET, b"", token, prepare=store)
    write("sys/mounts/unversioned", {"type": "kv"})
    write("unversioned/stalls", _secrets()["spelled numbers"])
    yield ExpensiveRequest("Vault: read 1 MiB of spelled numbers, kv 1", "GET", "/v1/unversioned/stalls", b"", token)
    arrays, cubbyhole, wrap = _secrets()["empty arrays"], "/v1/cubbyhole/stalls", {"X-Vault-Wrap-TTL": "60"}
    write(cubbyhole.removeprefix("/v1/"), arrays)
    yield ExpensiveRequest("Vault: read 1 MiB of empty arrays, cubbyhole", "GET", cubbyhole, b"", token)
    yield ExpensiveRequest("Vault: wrapped read of 1 MiB of empty arrays", "GET", cubbyhole, b"", token, wrap)
    yield ExpensiveRequest("Vault: wrap 1 MiB of empty arrays", "POST", "/v1/sys/wrapping/wrap", arrays, token, wrap)
    yield _untag("AWS: 250,000 tag keys", token, valid=True)
    store = partial(write, _SECRET.removeprefix("/v1/"), _secrets()["nested arrays"])
    patch = b'{"data":{"b":1}}'
    yield ExpensiveRequest("Vault: patch 1 MiB of nested arrays", "PATCH", _SECRET, patch, token, prepare=store)
    put = kv_pb2.PutRequest(path="stalls", data=_secrets()["numbers"]).SerializeToString()
    yield ExpensiveRequest("gRPC: write 1 MiB of numbers", "gRPC", f"{_KV}/Put", put, token)

    write("transit/keys/signing", {"type": "ecdsa-p384"})
    write("transit/keys/encryption", {})
    signed = {"input": "MA==", "signature": write("transit/sign/signing", {"input": "MA=="})["signature"]}
    plaintext = {"plaintext": base64.b64encode(bytes(48)).decode()}
    yield post("transit: verify 1,000 P-384 signatures", "transit/verify/signing", {"batch_input": [signed] * 1000})
    yield post("transit: encrypt 10,000 items", "transit/encrypt/encryption", {"batch_input": [plaintext] * 10_000})

    policy = "".join(f'path "secret/{number}/*" {{capabilities=["read"]}}\n' for number in range(5500))
    yield post("policy: 256 KiB of rules", "sys/policies/acl/stalls", {"policy": policy})
    database = {
        "plugin_name": "postgresql-database-plugin",
        "connection_url": "postgresql://{{username}}:{{password}}@127.0.0.1:1/unused",
        "verify_connection": False,
        "username_template": '{{"!"' + ' | replace "!" "!!!!!!!!!!"' * 7 + "}}",
    }
    yield post("database: exponential username_template", "database/config/stalls", database)
