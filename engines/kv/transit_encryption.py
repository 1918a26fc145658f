"""Encryption of secret data with a transit key, in addition to the barrier.

The transit engine is called on behalf of the caller, so reading the secret requires permission to decrypt with its key.
"""

import base64

from holdfast.core.plugin import Operation
from holdfast.core.plugin.internal.contract import Subrequest
from holdfast.core.plugin.internal.error_kinds import GENERAL_KINDS
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

KEY_ERRORS = (FailedPrecondition, InvalidArgument, NotFound)
"""The exact error classes that indicate a missing or unusable key."""


async def transit_encrypt(subrequest: Subrequest, key: str, data: bytes) -> bytes:
    """Encrypt data with the transit key "<mount>/<name>". Return it unchanged if `key` is empty."""
    return await _call_transit(subrequest, "encrypt", key, "plaintext", data) if key else data


async def transit_decrypt(subrequest: Subrequest, key: str, record: bytes) -> bytes:
    """Decrypt a record with the transit key "<mount>/<name>". Return it unchanged if `key` is empty."""
    return await _call_transit(subrequest, "decrypt", key, "ciphertext", record) if key else record


async def _call_transit(subrequest: Subrequest, what: str, key: str, field: str, data: bytes) -> bytes:
    mount, _, name = key.rpartition("/")
    encrypts = what == "encrypt"
    payload = base64.b64encode(data).decode() if encrypts else data.decode()
    try:
        response = await subrequest(Operation.UPDATE, f"{mount}/{what}/{name}", {field: payload})
    except KEY_ERRORS as error:
        if type(error) not in KEY_ERRORS:
            raise
        raise type(error)(
            f"the secret's transit key is missing or cannot {what}: {error.message}",
            field=error.field,
            details={"kind": f"{what}_failed", **({} if error.details in GENERAL_KINDS else error.details)},
        ) from None
    return str(response["ciphertext"]).encode() if encrypts else base64.b64decode(response["plaintext"])
