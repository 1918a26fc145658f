"""Builds the responses of `sys/rekey`, `sys/generate-root` and `sys/key-status`: Vault's fields and Holdfast's."""

import base64
from collections.abc import Sequence
from typing import Any

from holdfast.cluster.seal.generate_root import RootStatus
from holdfast.cluster.seal.key_policy import KeyPolicy
from holdfast.cluster.seal.reencryption import ReencryptionPass
from holdfast.cluster.seal.rekey import RekeyStatus, ShareBackup
from holdfast.cluster.seal.shares import payload_of
from holdfast.common.openpgp import dearmor
from holdfast.core.plugin import (
    Response,
)
from holdfast.core.plugin.helpers.times import rfc3339_of
from holdfast.core.tokens import TOKEN_CHARS


def rekey_response(status: RekeyStatus) -> Response:
    return Response(
        data={
            "started": bool(status.nonce),
            "nonce": status.nonce,
            "t": status.threshold,
            "n": status.shares,
            "progress": status.progress,
            "required": status.required,
            "pgp_fingerprints": list(status.fingerprints),
            "backup": status.backup,
            "verification_required": status.verify,
            "verification_nonce": status.verification_nonce,
            "verification_progress": status.verification_progress,
            "recipients": status.recipients,
            "set_id": status.set_id,
            "rotate_root_key": status.rotate_root_key,
        }
    )


def verification_response(status: RekeyStatus) -> Response:
    """Return the progress of verifying a rekey's new key shares, together with the status of that rekey."""
    return Response(
        data={
            "started": bool(status.verification_nonce),
            "nonce": status.verification_nonce,
            "t": status.threshold,
            "n": status.shares,
            "progress": status.verification_progress,
            "complete": status.complete,
            "rekey": {**(rekey_response(status).data or {}), "sealed_nodes": list(status.sealed_nodes)},
        },
        warnings=tuple(
            f"{node_id} has not received the new root key: if it stays sealed, unseal it with the new keys"
            for node_id in status.sealed_nodes
        ),
    )


def encode_shares(texts: Sequence[str], *, vault_api: bool) -> dict[str, list[str]]:
    """Return the fields `keys` and `keys_base64`: hexadecimal and base64 on Vault's API, else the same text twice."""
    messages = [(text, dearmor(text) or payload_of(text) if vault_api else None) for text in texts]
    return {
        "keys": [packets.hex() if packets else text for text, packets in messages],
        "keys_base64": [base64.b64encode(packets).decode() if packets else text for text, packets in messages],
    }


def encode_token(text: str, *, vault_api: bool) -> str:
    """Return a token unchanged, unless it is an OpenPGP message, which Vault's API has in base64."""
    return encode_shares([text], vault_api=vault_api)["keys_base64"][0]


def backup_response(backup: ShareBackup, *, vault_api: bool) -> Response:
    """Return the encrypted key shares by fingerprint."""
    fields: dict[str, dict[str, list[str]]] = {}
    for name, texts in encode_shares(backup.texts, vault_api=vault_api).items():
        for fingerprint, text in zip(backup.fingerprints, texts, strict=True):
            fields.setdefault(name, {}).setdefault(fingerprint, []).append(text)
    return Response(data={"nonce": backup.nonce, **fields, "set_id": backup.set_id})


def generate_root_response(status: RootStatus) -> Response:
    otp = {"otp": status.otp} if status.otp else {}
    return Response(
        data={
            "started": bool(status.nonce),
            "nonce": status.nonce,
            "progress": status.required if status.complete else status.progress,
            "required": status.required,
            "complete": status.complete,
            "encoded_token": status.encoded,
            "encoded_root_token": status.encoded,
            "pgp_fingerprint": status.fingerprint,
            "otp_length": TOKEN_CHARS,
            **otp,
        }
    )


def rotation_policy_fields(policy: KeyPolicy) -> dict[str, Any]:
    """Return the fields of a rotation policy that need no conversion."""
    fields = {name: getattr(policy, name) for name in ("reencrypt", "rate", "keep_terms")}
    return fields | {"max_encryptions": policy.effective_max_encryptions}


def reencryption_response(at: ReencryptionPass) -> dict[str, Any]:
    return {
        "target_term": at.target,
        "finished": bool(at.finished_ms),
        "scanned": at.scanned,
        "rewritten": at.rewritten,
        "start_time": moment(at.started_ms),
        "finish_time": moment(at.finished_ms),
    }


def moment(unix_ms: int) -> str | None:
    return rfc3339_of(unix_ms / 1000) if unix_ms else None
