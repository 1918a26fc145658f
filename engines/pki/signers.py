"""Returns the signer of an issuer or a key. No other module uses an issuer's private key."""

from __future__ import annotations

from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.helpers.crypto.signers import Signer, StoredSigner
from holdfast.engines.pki import records
from holdfast.engines.pki.records import Issuer, Key
from holdfast.proto.errors import InvalidArgument


async def load_signer(ctx: HandlerContext, view: StorageView, issuer: Issuer) -> Signer:
    """Return an issuer's signer. Raise InvalidArgument if its key is not in this mount."""
    key = await records.find(view, f"keys/{issuer.key_id}", Key) if issuer.key_id else None
    if key is None:
        raise InvalidArgument(
            "the issuer cannot sign, because its private key is not in this mount", field="issuer_ref"
        )
    return signer_of(ctx, key)


def signer_of(ctx: HandlerContext, key: Key) -> Signer:
    """Return a key's signer."""
    return StoredSigner(ctx.compute, key.private)
