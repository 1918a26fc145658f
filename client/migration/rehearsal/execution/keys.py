"""Uses each transit and TOTP key, and repeats the computation with the key in the snapshot."""

import base64
import hmac
from collections.abc import Iterator, Mapping
from typing import Any

from cryptography.hazmat.primitives.ciphers.aead import AESGCM, ChaCha20Poly1305

from holdfast.client.migration.rehearsal.execution.trial import NAME, Mismatch, Skipped, Trial, now
from holdfast.client.migration.rehearsal.uses import Use

_MESSAGE = NAME.encode()
_INPUT = base64.b64encode(_MESSAGE).decode()
_NONCE = bytes(12)
_CIPHERS: Mapping[str, Any] = {"aes128-gcm96": AESGCM, "aes256-gcm96": AESGCM, "chacha20-poly1305": ChaCha20Poly1305}
_RESULTS = {"ciphertext": ("encrypt", "plaintext"), "signature": ("sign", "input"), "hmac": ("hmac", "input")}
"""The parameters that an earlier request returns, each with that request's action and input."""
_TOTP_DIGESTS = ("sha1", "sha256", "sha512", "md5")


def use_transit_key(trial: Trial) -> Iterator[Mismatch]:
    """Encrypt, sign and compute an HMAC, as far as the key's type can."""
    name = trial.name
    if trial.stored.get("soft_deleted"):
        raise Skipped("it is soft-deleted")
    key = trial.read(f"keys/{name}")
    latest = trial.stored["latest_version"]
    version = trial.stored["keys"][str(latest)]
    if not any(map(version.get, ("key", "ec_d", "rsa_key"))):
        raise Skipped("Vault has only its public key")
    prefix = f"vault:v{latest}:"
    context = {"context": _INPUT} if trial.stored.get("derived") else {}
    if key["supports_encryption"]:
        ciphertexts = [trial.write(f"encrypt/{name}", plaintext=_INPUT, **context)["data"]["ciphertext"]]
        if key["type"] in _CIPHERS and not context:
            sealed = _CIPHERS[key["type"]](base64.b64decode(version["key"])).encrypt(_NONCE, _MESSAGE, None)
            ciphertexts.append(prefix + base64.b64encode(_NONCE + sealed).decode())
        for ciphertext in ciphertexts:
            plaintext = trial.write(f"decrypt/{name}", ciphertext=ciphertext, **context)["data"]["plaintext"]
            if plaintext != _INPUT or not ciphertext.startswith(prefix):
                yield Mismatch("encryption", "it does not encrypt with the latest version that Vault has")
    if key["supports_signing"]:
        signature = trial.write(f"sign/{name}", input=_INPUT, **context)["data"]["signature"]
        is_valid = trial.write(f"verify/{name}", input=_INPUT, signature=signature, **context)["data"]["valid"]
        if not is_valid or not signature.startswith(prefix):
            yield Mismatch("signature", "it does not sign with the latest version that Vault has")
    if secret := version.get("key" if key["type"] == "hmac" else "hmac_key"):
        expected = prefix + base64.b64encode(hmac.digest(base64.b64decode(secret), _MESSAGE, "sha256")).decode()
        if trial.write(f"hmac/{name}", input=_INPUT)["data"]["hmac"] != expected:
            yield Mismatch("hmac", "its HMACs differ from Vault's")


def sample_transit(trial: Trial, use: Use) -> dict[str, Any]:
    """Return values for the parameters of a logged request. The key itself makes ciphertexts and signatures."""
    samples: dict[str, Any] = dict.fromkeys(("plaintext", "input", "context", "associated_data", "reference"), _INPUT)
    samples["nonce"] = base64.b64encode(_NONCE).decode()
    samples["key_version"] = trial.stored["latest_version"]
    samples["partial_failure_response_code"] = 200
    samples["bits"] = 256
    context = dict.fromkeys(use.names & {"context", "associated_data"}, _INPUT)
    for result, (action, source) in _RESULTS.items():
        if result in use.names:
            samples[result] = trial.write(f"{action}/{trial.name}", **{source: _INPUT}, **context)["data"][result]
    return samples


def use_totp_key(trial: Trial) -> Iterator[Mismatch]:
    """Generate a code."""
    code = trial.read(f"code/{trial.name}")["code"]
    period_s = trial.stored["period"]
    counters = range(int(trial.started_at // period_s), int(now() // period_s) + 1)
    if code not in (_compute_code(trial.stored, counter) for counter in counters):
        yield Mismatch("code", "its codes differ from Vault's")


def _compute_code(key: Mapping[str, Any], counter: int) -> str:
    """Compute a code as in RFC 4226."""
    encoded = key["key"].strip().rstrip("=")
    secret = base64.b32decode(encoded + "=" * (-len(encoded) % 8), casefold=True)
    digest = hmac.digest(secret, counter.to_bytes(8), _TOTP_DIGESTS[key["algorithm"]])
    offset = digest[-1] & 0xF
    number = int.from_bytes(digest[offset : offset + 4]) & 0x7FFFFFFF
    return str(number % 10 ** key["digits"]).zfill(key["digits"])
