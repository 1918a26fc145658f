"""Returns the signer of an issuer or a key. Nothing else signs with an issuer's key."""

from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.helpers.crypto.signers import Signer, StoredSigner
from holdfast.core.plugin.helpers.crypto.signing_context import managed_signer
from holdfast.engines.pki import records
from holdfast.engines.pki.records import Issuer, Key
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Overloaded, Unavailable

MANAGED_KEY_ERRORS = (Unavailable, Overloaded, FailedPrecondition, InvalidArgument)
"""How a managed key fails to sign: the HSM is unavailable or busy, lacks the key or algorithm, or the grant ended."""


async def load_key(view: StorageView, issuer: Issuer) -> Key:
    """Return an issuer's key. Raise InvalidArgument if it is not in this mount."""
    key = await records.find(view, f"keys/{issuer.key_id}", Key) if issuer.key_id else None
    if key is None:
        raise InvalidArgument(
            "the issuer cannot sign, because its private key is not in this mount", field="issuer_ref"
        )
    return key


async def load_signer(ctx: HandlerContext, view: StorageView, issuer: Issuer) -> Signer:
    """Return an issuer's signer. Raise InvalidArgument if its key is not in this mount."""
    return signer_of(ctx, view, await load_key(view, issuer))


def signer_of(ctx: HandlerContext, view: StorageView, key: Key, *, anonymous: bool = False) -> Signer:
    """Return a key's signer. anonymous: any client can cause any number of these signatures."""
    if key.managed:
        return managed_signer(ctx, view, key.managed, anonymous=anonymous)
    return StoredSigner(ctx.compute, key.private)
