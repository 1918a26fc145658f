"""Draws transit operations, each with the request that reverses it."""

import base64
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from support.histories.dice import Dice
from support.vault.vault_transit import AEADS

_HASHES = ("sha1", "sha2-224", "sha2-256", "sha2-512", "sha3-256", "sha3-384")
_OUTPUT_FIELDS = {"sign": "signature", "hmac": "hmac", "encrypt": "ciphertext", "datakey/plaintext": "ciphertext"}


@dataclass(frozen=True, kw_only=True)
class Reversal:
    route: str
    parameters: dict[str, Any]
    expected: dict[str, Any]
    version: int


@dataclass(frozen=True)
class KeyOperation:
    route: str
    parameters: dict[str, Any]

    def reversal(self, result: Mapping[str, Any]) -> Reversal:
        """Return the request that reverses a result of this operation."""
        field = _OUTPUT_FIELDS[self.route]
        parameters = {**self.parameters, field: result[field]}
        plaintext = parameters.pop("plaintext", result.get("plaintext"))
        return Reversal(
            route="decrypt" if field == "ciphertext" else "verify",
            parameters=parameters,
            expected={"plaintext": plaintext} if field == "ciphertext" else {"valid": True},
            version=int(result[field].removeprefix("vault:v").partition(":")[0]),
        )


def draw_operation(dice: Dice, settings: Mapping[str, Any]) -> KeyOperation:
    """Return an operation that a key with these settings supports."""
    kind = settings["type"]
    is_rsa = kind.startswith("rsa")
    data = _draw_base64(dice, dice.choice((0, 5, 64, 190)))
    if kind == "hmac" or dice.chance(0.15):
        return KeyOperation("hmac", {"input": data, **dice.some(0.7, algorithm=_HASHES)})
    options = {"context": _draw_base64(dice, dice.randint(1, 40))} if settings.get("derived") else {}
    if kind.startswith((*AEADS, "ml-kem")) or (is_rsa and dice.chance(0.6)):
        if is_rsa:
            options |= dice.some(0.7, padding_scheme=("oaep", "pkcs1v15"))
        if dice.chance(0.2):
            return KeyOperation("datakey/plaintext", options)
        if not is_rsa:
            options |= dice.some(0.4, associated_data=[_draw_base64(dice, 6)])
        return KeyOperation("encrypt", {"plaintext": data, **options})
    options |= dice.some(0.5, marshaling_algorithm=("asn1", "jws"))
    if is_rsa:
        options |= dice.some(0.5, signature_algorithm=("pss", "pkcs1v15"), salt_length=("auto", "hash", "16"))
    if is_rsa or kind.startswith("ecdsa"):
        options |= dice.some(0.6, hash_algorithm=_HASHES)
        if dice.chance(0.3):
            options |= {"hash_algorithm": "none", "prehashed": True, "signature_algorithm": "pkcs1v15"}
            data = _draw_base64(dice, dice.choice((17, 32, 80 if is_rsa else 64)))
    return KeyOperation("sign", {"input": data, **options})


def draw_key_change(dice: Dice, latest: int) -> tuple[str, dict[str, Any]]:
    """Return a route below `keys/NAME` and its parameters, which the key may reject."""
    version = dice.randint(1, latest)
    return dice.choice(
        [
            ("rotate", {}),
            ("rotate", {}),
            ("trim", {"min_available_version": version}),
            ("config", {"min_encryption_version": latest, "min_decryption_version": version}),
            ("config", {dice.choice(("min_encryption_version", "min_decryption_version")): version}),
            ("config", dice.some(0.6, auto_rotate_period=("0", "72h"), deletion_allowed=(True, False))),
        ]
    )


def _draw_base64(dice: Dice, size: int) -> str:
    return base64.b64encode(dice.randbytes(size)).decode()
