"""A random history of one transit key, which both products hold and pass to each other as backups."""

import base64
import json
from typing import Any

from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat
from support.histories.dice import Dice
from support.histories.products import Pair, Product, Products, succeeded
from support.histories.transit_operations import Reversal, draw_key_change, draw_operation
from support.node.transit import wrapped
from support.vault.vault_transit import AEADS, CURVES, KEYS

_SIGNERS = (*CURVES, "ed25519", "rsa-2048")
_GENERATED = [name for name in KEYS if name not in ("rsa-3072", "rsa-4096")]
_DERIVED = ("derived-aes256-gcm96", "derived-chacha20-poly1305")
"""In counter mode, which Vault 1.19 gives imported keys, Vault cannot use the other derived types."""

_ORIGINS = (
    ("generated", _GENERATED),
    ("counter mode", _DERIVED),
    ("public", ["ed25519"]),
    ("imported", [*AEADS, *_SIGNERS, "hmac"]),
    ("generated", CURVES),
    ("imported", _DERIVED),
    ("public", _SIGNERS),
    ("generated", _GENERATED),
    ("generated", ["rsa-2048"]),
)
"""How a key comes to exist, with the entries of KEYS that it can be. Seeds take turns."""

SEEDS_PER_ROUND = len(_ORIGINS)

_LOCAL_FIELDS = ("backup_info", "restore_info", "keys")
"""They contain times, or what each product has generated."""


class TransitHistory:
    def __init__(self, seed: int, products: Products) -> None:
        self._dice = Dice(f"transit {seed}")
        self._products = products
        self._name = f"key-{seed}"
        self._origin, choices = _ORIGINS[seed % SEEDS_PER_ROUND]
        self._settings = KEYS[self._dice.choice(choices)]
        self._reversals: list[Reversal] = []
        self._pending: Any = None
        """The private key whose public key was imported last."""

    def run(self) -> None:
        """Raise AssertionError at the first difference. The steps are printed."""
        print(self._name, self._origin, self._settings)
        self._create()
        key = self._compare_key()
        for _ in range(12):
            self._use(key["latest_version"])
            self._change(key)
            key = self._compare_key()
            self._share(self._draw_product())
            if self._dice.chance(0.25):
                self._reload_vault()
            for reversal in self._dice.sample(self._reversals, min(4, len(self._reversals))):
                self._reverse(reversal, key["min_decryption_version"])
        self._compare_batch()
        self._compare_exports()

    def check_import(self, products: Products) -> None:
        """Compare the key and reverse every output, in Vault and in a cluster that has imported its snapshot."""
        self._products = products
        key = self._compare_key()
        self._use(key["latest_version"])
        for reversal in self._reversals:
            self._reverse(reversal, key["min_decryption_version"])
        self._compare_exports()

    def _reload_vault(self) -> None:
        """Empty Vault's cache, because it upgrades a key only when it loads it from storage."""
        response = self._products.vault.send("POST", "sys/plugins/reload/backend", {"mounts": ["transit/"]})
        assert succeeded(response), response
        self._compare_key()

    def _compare_exports(self) -> None:
        for kind in ("encryption-key", "signing-key", "hmac-key", "public-key"):
            exports = self._send("GET", f"export/{kind}/{self._name}")
            assert exports.holdfast == exports.vault

    def _draw_product(self) -> Product:
        return self._dice.choice((self._products.holdfast, self._products.vault))

    def _send(self, method: str, path: str, body: dict[str, Any] | None = None) -> Pair:
        """Return the data of two responses that agree on success; None for a rejection."""
        responses = self._products.send(method, f"transit/{path}", body)
        print(f"{method} {path} {body!s:.300}: {responses.vault.status}")
        assert succeeded(responses.holdfast) == succeeded(responses.vault), responses
        return responses.map(lambda response: (response.body or {}).get("data") if succeeded(response) else None)

    def _create(self) -> None:
        path = f"transit/keys/{self._name}"
        settings = {**self._settings, "exportable": True, "allow_plaintext_backup": True}
        if self._origin in ("imported", "public"):
            path += "/import"
            settings.pop("key_size", None)
            settings |= self._draw_import(is_public=self._origin == "public")
            settings["allow_rotation"] = self._dice.chance(0.5)
        self._products.write(path, **settings)
        self._share(self._draw_product(), **({"kdf": 0} if self._origin == "counter mode" else {}))

    def _draw_import(self, *, is_public: bool) -> dict[str, Any]:
        kind = self._settings["type"]
        if is_public:
            self._pending = _generate_private_key(kind)
            pem = self._pending.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
            return {"public_key": pem.decode()}
        if kind in _SIGNERS:
            private = self._pending if self._pending and self._dice.chance(0.6) else _generate_private_key(kind)
            secret = private.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())
        else:
            secret = self._dice.randbytes(16 if kind == "aes128-gcm96" else 32)
        wrapping_keys = self._products.require("GET", "transit/wrapping_key").field("data", "public_key")
        return {"ciphertext": wrapping_keys.map(lambda pem: wrapped(secret, pem))}

    def _share(self, source: Product, **overrides: Any) -> None:
        """Restore one product's backup in both. overrides: replace fields of the backup's policy."""
        backup = source.send("GET", f"transit/backup/{self._name}").body["data"]["backup"]
        if overrides:
            document = json.loads(base64.b64decode(backup))
            document["policy"] |= overrides
            backup = base64.b64encode(json.dumps(document).encode()).decode()
        self._products.require("POST", f"transit/restore/{self._name}", {"backup": backup, "force": True})

    def _use(self, latest: int) -> None:
        operation = draw_operation(self._dice, self._settings)
        version = self._dice.some(0.3, key_version=range(1, latest + 1))
        results = self._send("POST", f"{operation.route}/{self._name}", operation.parameters | version)
        if results.vault is None:
            return
        if self._origin == "public" and "ciphertext" in results.vault:
            return  # Vault closes the connection if it has no private key to decrypt with
        reversals = results.map(operation.reversal)
        assert reversals.holdfast.version == reversals.vault.version
        is_convergent = operation.route == "encrypt" and self._settings.get("convergent_encryption")
        if is_convergent or operation.route == "hmac" or self._settings["type"] == "ed25519":
            assert reversals.holdfast == reversals.vault
        self._reversals += reversals

    def _change(self, key: dict[str, Any]) -> None:
        route, body = draw_key_change(self._dice, key["latest_version"])
        if self._dice.chance(0.4 if key["imported_key"] else 0.05):
            route = "import_version"
            body = self._draw_import(is_public=self._origin == "public" and self._dice.chance(0.3))
        self._send("POST", f"keys/{self._name}/{route}", body)

    def _compare_key(self) -> dict[str, Any]:
        keys = self._send("GET", f"keys/{self._name}")
        assert set(keys.holdfast.get("keys", ())) == set(keys.vault.get("keys", ()))
        settings = keys.map(lambda key: {name: value for name, value in key.items() if name not in _LOCAL_FIELDS})
        assert settings.holdfast == settings.vault, settings
        return keys.vault

    def _reverse(self, reversal: Reversal, oldest: int) -> None:
        results = self._send("POST", f"{reversal.route}/{self._name}", reversal.parameters)
        assert results.holdfast == results.vault, results
        assert results.vault == (reversal.expected if reversal.version >= oldest else None), results

    def _compare_batch(self) -> None:
        items = [
            {**reversal.parameters, "reference": str(position) if position else None}
            for position, reversal in enumerate(one for one in self._reversals if one.route == "decrypt")
        ]
        if items:
            responses = self._products.send("POST", f"transit/decrypt/{self._name}", {"batch_input": items})
            outcomes = responses.field("data", "batch_results").map(
                lambda results: [{**result, "error": bool(result.get("error"))} for result in results]
            )
            assert outcomes.holdfast == outcomes.vault, responses
            assert succeeded(responses.holdfast) == succeeded(responses.vault)


def _generate_private_key(kind: str) -> Any:
    if kind == "ed25519":
        return ed25519.Ed25519PrivateKey.generate()
    if kind == "rsa-2048":
        return rsa.generate_private_key(65537, 2048)
    return ec.generate_private_key(getattr(ec, f"SECP{kind.removeprefix('ecdsa-p')}R1")())
