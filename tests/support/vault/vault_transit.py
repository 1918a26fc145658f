"""Test vectors from Vault's transit engine, and their generator.

`python -m support.vault.vault_transit ADDRESS TOKEN` requests them from `vault server -dev` and writes
`vault_transit.json`.
"""

import base64
import json
import re
import sys
import urllib.error
import urllib.request
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

GOLDEN = Path(__file__).with_suffix(".json")

TEXT = base64.b64encode("Grüße aus der Schweiz".encode()).decode()
CONTEXT = base64.b64encode(b"customer 42").decode()
BOUND = base64.b64encode(b"row 7").decode()

AEADS = ("aes128-gcm96", "aes256-gcm96", "chacha20-poly1305")
CURVES = ("ecdsa-p256", "ecdsa-p384", "ecdsa-p521")
RSA = ("rsa-2048", "rsa-3072", "rsa-4096")

KEYS: dict[str, dict[str, Any]] = {
    **{name: {"type": name} for name in (*AEADS, *CURVES, *RSA, "ed25519")},
    "hmac": {"type": "hmac", "key_size": 48},
    **{f"derived-{name}": {"type": name, "derived": True} for name in (*AEADS, "ed25519")},
    **{f"convergent-{name}": {"type": name, "derived": True, "convergent_encryption": True} for name in AEADS},
}
"""A key of each kind, by its name."""


def uses(name: str) -> list[tuple[str, str, dict[str, Any], dict[str, Any]]]:
    """List a key's reversible operations: a path and parameters, then the inverse's path and extra parameters."""
    context = {"context": CONTEXT} if KEYS[name].get("derived") else {}
    plain, kind = {"plaintext": TEXT, **context}, KEYS[name]["type"]
    found = []
    if kind in AEADS:
        found += [("encrypt", "decrypt", plain, context)]
        found += [("encrypt", "decrypt", {**plain, "associated_data": BOUND}, {**context, "associated_data": BOUND})]
    if kind in RSA:
        found += [("encrypt", "decrypt", {**plain, **more}, more) for more in ({}, {"padding_scheme": "pkcs1v15"})]
        forms = [{}, {"signature_algorithm": "pkcs1v15"}, {"hash_algorithm": "sha2-512", "salt_length": "hash"}]
        found += [("sign", "verify", {"input": TEXT, **more}, {"input": TEXT, **more}) for more in forms]
    if kind in CURVES or kind == "ed25519":
        forms = [{}, {"marshaling_algorithm": "jws"}] + [{"hash_algorithm": "sha3-384"}] * (kind in CURVES)
        found += [
            ("sign", "verify", {"input": TEXT, **context, **more}, {"input": TEXT, **context, **more}) for more in forms
        ]
    found += [
        ("hmac", "verify", {"input": TEXT, **more}, {"input": TEXT, **more}) for more in ({}, {"algorithm": "sha2-512"})
    ]
    return found


def ask(address: str, token: str, method: str, path: str, data: dict[str, Any] | None = None) -> tuple[int, Any]:
    """Send a request to Vault's API, and return the status and the response."""
    body = None if data is None else json.dumps(data).encode()
    request = urllib.request.Request(f"{address}/v1/{path}", body, {"X-Vault-Token": token}, method=method)
    try:
        with urllib.request.urlopen(request, timeout=60) as response:
            return response.status, json.loads(response.read() or b"null")
    except urllib.error.HTTPError as error:
        with error:
            return error.code, json.loads(error.read() or b"null")


def requests() -> list[tuple[str, str, str]]:
    """Method, path and body of the requests in `transit_requests.txt`."""
    lines = (Path(__file__).parent / "transit_requests.txt").read_text().splitlines()
    return [(*line.split(" ", 2), "")[:3] for line in lines if not line.startswith("#")]


Ask = Callable[[str, str, dict[str, Any] | None], tuple[int, Any]]


def answers(ask: Ask) -> list[list[Any]]:
    """Return a server's status and data for each request, without random values."""
    found, last = [], {}
    for method, path, body in requests():
        for name, value in last.items():
            body = body.replace(f"${name}", value)
        status, answer = ask(method, path, json.loads(body) if body else None)
        data = (answer or {}).get("data")
        last |= {k: v for k, v in (data or {}).items() if k in ("ciphertext", "signature", "hmac", "backup")}
        found.append([f"{method} {path}", status, shape(data)])
    return found


def shape(value: Any) -> Any:
    """Replace nondeterministic values with their types."""
    if isinstance(value, dict):
        return {name: "..." if name == "error" else shape(one) for name, one in sorted(value.items())}
    if isinstance(value, list):
        return [shape(one) for one in value]
    if isinstance(value, str) and len(value) > 20:
        known = re.match(r"vault:v\d:|-----BEGIN [A-Z ]+-----|20\d\d-\d\d-", value)
        if known is None:
            return f"{len(value)} characters" if len(value) < 1000 else "long"
        return "time" if known[0].startswith("20") else known[0]
    return "time" if isinstance(value, int) and value > 10**9 else value


def record(address: str, token: str) -> dict[str, Any]:
    """Record a backup of each key with two versions, the outputs of the first version, and their inverse requests."""
    found: dict[str, Any] = {}
    for name, settings in KEYS.items():
        wanted = {**settings, "exportable": True, "allow_plaintext_backup": True}
        made = []
        assert ask(address, token, "POST", f"transit/keys/{name}", wanted)[0] == 200
        for does, undoes, data, back in uses(name):
            status, answer = ask(address, token, "POST", f"transit/{does}/{name}", data)
            assert status == 200, answer
            result = {k: v for k, v in answer["data"].items() if k in ("ciphertext", "signature", "hmac")}
            made.append({"path": undoes, "data": {**back, **result}})
        assert ask(address, token, "POST", f"transit/keys/{name}/rotate", {})[0] == 200
        backup = ask(address, token, "GET", f"transit/backup/{name}")[1]["data"]["backup"]
        found[name] = {"backup": backup, "made": made}
    return found


if __name__ == "__main__":
    server = partial(ask, *sys.argv[1:])
    made = {"keys": record(*sys.argv[1:])}
    assert (
        server("DELETE", "sys/mounts/transit")[0] == server("POST", "sys/mounts/transit", {"type": "transit"})[0] == 204
    )
    told = answers(lambda method, path, data: server(method, f"transit/{path}", data))
    text = json.dumps({**made, "answers": "@"}, indent=1).replace(
        '"@"', "[\n  " + ",\n  ".join(map(json.dumps, told)) + "\n ]"
    )
    GOLDEN.write_text(text + "\n")
