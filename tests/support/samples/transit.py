"""Conformance samples for the transit engine."""

import asyncio
import base64
import functools
import json
from datetime import UTC, datetime

from support.node.memoized_compute import asked_by_an_operator
from support.node.transit import certified, wrapped, wrapping_key
from support.vault.vault_transit import CONTEXT, GOLDEN, TEXT

from holdfast.core.plugin import HandlerContext, Operation
from holdfast.core.plugin.conformance import Conformance, MemoryView, Sample
from holdfast.engines.transit import TransitEngine
from holdfast.engines.transit.encrypted_backup import back_up
from holdfast.engines.transit.key_creation import create_key
from holdfast.engines.transit.key_types import TYPES
from holdfast.engines.transit.store import save_wrapping_key
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument, NotFound

_PRIVATE, _PUBLIC = wrapping_key()
_KEY = bytes(range(32))
_MADE = json.loads(GOLDEN.read_text())["keys"]
_ED25519 = _MADE["ed25519"]
_CERTIFICATE = certified("ecdsa-p256")


def _prepare(view: MemoryView) -> None:
    save_wrapping_key(view, _PRIVATE)
    view.put("config/backup-key", _KEY)


def _sealed_backup() -> str:
    """Return a backup of the key "sealed", encrypted with the key that `_prepare` stores."""
    view = MemoryView()
    _prepare(view)
    context = HandlerContext(
        Operation.READ, "", {"name": "sealed"}, {}, datetime(2026, 1, 1, tzinfo=UTC), lambda count: b"\x07" * count
    )
    asyncio.run(create_key(context, view, "sealed", TYPES["aes256-gcm96"]))
    return str((asyncio.run(back_up(context, view)).data or {})["backup"])


@functools.cache
def _wrapped(first: int) -> str:
    return wrapped(bytes([first]) + _KEY[1:], _PUBLIC)


_HASHED = {"input": TEXT}
_DIGEST = base64.b64encode(_KEY).decode()

TRANSIT = Conformance(
    TransitEngine,
    [
        Sample("read", "keys/orders", rejected=NotFound),
        Sample("list", "keys", rejected=NotFound),
        Sample("update", "keys/orders", {"exportable": True, "auto_rotate_period": "1h"}),
        Sample("update", "keys/signer", {"type": "ed25519", "derived": True}),
        Sample("update", "keys/curve", {"type": "ecdsa-p256"}),
        Sample("update", "keys/same", {"derived": True, "convergent_encryption": True}),
        Sample("update", "keys/orders/rotate"),
        Sample("read", "keys/signer", {"context": CONTEXT}),
        Sample("list", "keys", answers={"keys": ["curve", "orders", "same", "signer"]}),
        Sample("update", "encrypt/orders", {"plaintext": TEXT}),
        Sample("update", "encrypt/made", {"batch_input": [{"plaintext": TEXT, "reference": "a"}, {"plaintext": 1}]}),
        Sample("update", "encrypt/same", {"plaintext": TEXT, "context": CONTEXT}),
        Sample("update", "decrypt/orders", {"ciphertext": "vault:v1:aaaa"}, rejected=InvalidArgument),
        Sample("update", "decrypt/none", {"ciphertext": "vault:v1:aaaa"}, rejected=InvalidArgument),
        Sample("update", "rewrap/orders", {"batch_input": [{"ciphertext": "vault:v1:aaaa"}]}),
        Sample("update", "datakey/wrapped/orders", {"bits": 512}),
        Sample("update", "datakey/plaintext/orders"),
        Sample("update", "sign/signer", {**_HASHED, "context": CONTEXT}),
        Sample("update", "sign/curve/sha2-512", _HASHED),
        Sample("update", "verify/curve", {**_HASHED, "signature": "vault:v1:aaaa"}, rejected=InvalidArgument),
        Sample("update", "verify/orders/sha2-512", {**_HASHED, "hmac": "vault:v1:aaaa"}, answers={"valid": False}),
        Sample("update", "hmac/orders", _HASHED),
        Sample("update", "hmac/orders/sha2-512", {"batch_input": [_HASHED, {}]}),
        Sample("read", "export/encryption-key/orders"),
        Sample("read", "export/hmac-key/orders/latest"),
        Sample("update", "keys/orders/config", {"min_decryption_version": 2, "min_encryption_version": 2}),
        Sample("update", "keys/orders/trim", {"min_available_version": 2}),
        Sample("read", "backup/orders", rejected=FailedPrecondition),
        Sample("update", "keys/orders/config", {"allow_plaintext_backup": True, "deletion_allowed": True}),
        Sample("read", "backup/orders"),
        Sample("update", "restore", {"backup": _ED25519["backup"]}),
        Sample("update", "restore", {"backup": _ED25519["backup"]}, rejected=AlreadyExists),
        Sample("update", "restore/again", {"backup": _ED25519["backup"], "force": True}),
        Sample("update", "verify/again", _ED25519["made"][0]["data"], answers={"valid": True}),
        Sample("update", "restore/certified", {"backup": _MADE["ecdsa-p256"]["backup"]}),
        Sample("update", "keys/certified/csr"),
        Sample("update", "keys/certified/set-certificate", {"certificate_chain": _CERTIFICATE, "version": 1}),
        Sample(
            "update", "keys/certified/set-certificate", {"certificate_chain": _CERTIFICATE}, rejected=InvalidArgument
        ),
        Sample("read", "export/certificate-chain/certified/1", answers={"keys": {"1": _CERTIFICATE.strip()}}),
        Sample("update", "restore/there", {"backup": _MADE["rsa-2048"]["backup"]}),
        Sample("read", "byok-export/there/certified"),
        Sample("read", "byok-export/there/certified/latest"),
        Sample("read", "byok-export/certified/there", rejected=InvalidArgument),
        Sample("read", "wrapping_key", answers={"public_key": _PUBLIC}),
        Sample("update", "keys/brought/import", {"ciphertext": _wrapped(1), "allow_rotation": True}),
        Sample("update", "keys/brought/import_version", {"ciphertext": _wrapped(2)}),
        Sample("delete", "keys/brought", rejected=FailedPrecondition),
        Sample("delete", "keys/orders"),
        Sample("update", "versions/paper", {"type": "ecdsa-p256", "expires": 2**33, "tags": {"for": "invoices"}}),
        Sample("update", "versions/paper", {"type": "ed25519"}, rejected=InvalidArgument),
        Sample("update", "versions/paper", {"operations": ["sign"]}),
        Sample("update", "versions/mine", {"private_key": base64.b64encode(_KEY).decode()}),
        Sample("read", "versions/paper/latest", answers={"version": 2, "operations": ["sign"]}),
        Sample("update", "versions/paper/1", {"enabled": False}, answers={"enabled": False, "expires": 2**33}),
        Sample("list", "versions/paper"),
        Sample("list", "versions"),
        Sample("update", "jose/sign/paper", {"algorithm": "ES256", "value": _DIGEST}),
        Sample("update", "jose/sign/paper", {"algorithm": "RS256", "value": _DIGEST}, rejected=InvalidArgument),
        Sample(
            "update",
            "jose/sign/paper",
            {"algorithm": "ES256", "value": _DIGEST, "version": "1"},
            rejected=FailedPrecondition,
        ),
        Sample("update", "jose/encrypt/mine", {"algorithm": "A256GCM", "value": TEXT}),
        Sample("update", "jose/wrap/mine", {"algorithm": "A256KW", "value": _DIGEST}),
        Sample("read", "sealed-backup/paper"),
        Sample("update", "sealed-restore", {"backup": _sealed_backup()}, answers={"name": "sealed"}),
        Sample("update", "sealed-restore", {"backup": TEXT}, rejected=InvalidArgument),
        Sample("delete", "versions/paper"),
        Sample("update", "versions/paper", rejected=AlreadyExists),
        Sample("update", "keys/paper", rejected=AlreadyExists),
        Sample("update", "encrypt/paper", {"plaintext": TEXT}, rejected=AlreadyExists),
        Sample("update", "keys/paper/import", {"ciphertext": _wrapped(1)}, rejected=AlreadyExists),
        Sample("update", "restore/paper", {"backup": _ED25519["backup"], "force": True}, rejected=AlreadyExists),
        Sample("list", "deleted", answers={"keys": ["paper"]}),
        Sample("read", "deleted/paper", answers={"purge_protection": False}),
        Sample("update", "recover-both/paper", {"rename_live": "spare"}, rejected=FailedPrecondition),
        Sample("update", "recover/paper", answers={"version": 2}),
        Sample("delete", "versions/paper"),
        Sample("delete", "deleted/paper"),
        Sample("update", "config/recovery", {"purge_protection": True, "days": 7}),
        Sample("read", "config/recovery", answers={"purge_protection": True, "days": 7}),
        Sample("update", "config/recovery", {"purge_protection": False}, rejected=FailedPrecondition),
        Sample("delete", "versions/mine"),
        Sample("delete", "deleted/mine", rejected=FailedPrecondition),
        Sample("update", "config/keys", {"disable_upsert": True}, answers={"disable_upsert": True}),
        Sample("read", "config/keys", answers={"disable_upsert": True}),
        Sample("update", "encrypt/other", {"plaintext": TEXT}, rejected=InvalidArgument),
        Sample("update", "cache-config", {"size": 500}),
        Sample("read", "cache-config", answers={"size": 500}),
        Sample("update", "random"),
        Sample("update", "random/16", {"format": "hex"}),
        Sample("update", "random/platform/16"),
        Sample("update", "hash", _HASHED),
        Sample("update", "hash/sha3-256", {"input": base64.b64encode(b"").decode()}),
    ],
    prepare=_prepare,
    context=asked_by_an_operator,
)
