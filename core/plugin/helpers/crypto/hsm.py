"""Keys stored in the nodes' hardware security module (HSM).

hsm-leftover/<label>          marks all HSM objects of a key for destruction
hsm-leftover/<label>:<which>  marks one object; each value is the earliest time of destruction

Transactions cannot include the HSM. A new key's objects are therefore marked as leftovers first, and the write that
stores the key removes the mark, so objects orphaned by a crash are destroyed. Deleting a key marks it in the same
write, which works even while the HSM is unavailable.
"""

from typing import Any, Protocol

import structlog
from cryptography.hazmat.primitives import serialization

from holdfast.cluster.hsm.messages import OWN_LABEL_PREFIX
from holdfast.common.clock import is_ahead
from holdfast.core.plugin.fields import Boolean
from holdfast.core.plugin.internal.context import StorageView
from holdfast.core.plugin.names import scan
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.proto.errors import HoldfastError, InvalidArgument, Unavailable, Unimplemented

LEFTOVER = "hsm-leftover"

TAKEN_S = 120
"""The seconds within which a new HSM key's record must be stored once its creation begins, or the key is destroyed."""

ID_BYTES = 16

log = structlog.stdlib.get_logger(__name__)


class InHsm(Boolean):
    """The parameter `hsm`. It rejects "", so that an empty variable does not put a key into storage."""

    def read(self, value: Any, name: str) -> Any:
        if value == "":
            raise InvalidArgument(f"{name} is empty: send true for a key in the HSM, or false", field=name)
        return super().read(value, name)


class Hsm(Protocol):
    """This node's HSM. Every method but `check_decryption` raises Unavailable if the HSM does not respond."""

    async def generate(self, label: str, object_id: bytes, kind: str) -> bytes:
        """Generate a non-exportable key. Return its public key in DER, or b"" for a symmetric key."""
        ...

    async def import_key(self, label: str, object_id: bytes, kind: str, private: bytes) -> None:
        """Import a key, as PKCS #8 in DER or raw symmetric bytes. It cannot be exported afterwards."""
        ...

    async def use(
        self,
        label: str,
        object_id: bytes,
        kind: str,
        does: str,
        algorithm: str,
        value: bytes,
        *,
        iv: bytes = b"",
        aad: bytes = b"",
    ) -> bytes:
        """Perform a cryptographic operation on `value` with a key in the HSM.

        kind: the key type. does: the operation, such as "sign". algorithm: a JSON Web Algorithms name.
        """
        ...

    async def check_decryption(self, label: str, object_id: bytes, kind: str, algorithm: str, value: bytes) -> None:
        """Raise InvalidArgument if the HSM lacks the algorithm to decrypt `value`, which the public key encrypted."""
        ...

    async def destroy(self, label: str, object_id: bytes = b"") -> None:
        """Destroy one object of a key, or all of them. Missing objects are ignored."""
        ...

    async def sign_with_managed_key(
        self, label: str, object_id: bytes, public: bytes, algorithm: str, digest: bytes, *, anonymous: bool = False
    ) -> bytes:
        """Sign a digest. Engines call `managed_keys.sign` instead, which checks the mount's grant."""
        ...


class NoHsm:
    """The Hsm of a node that has none configured. Every use of a key raises Unavailable."""

    async def generate(self, label: str, object_id: bytes, kind: str) -> bytes:  # noqa: ARG002
        raise Unavailable(
            "this key is in a hardware security module (HSM), but this node has none: see `hsm` in its node.yaml"
        )

    async def import_key(self, label: str, object_id: bytes, kind: str, private: bytes) -> None:  # noqa: ARG002
        raise Unavailable(
            "this key is in a hardware security module (HSM), but this node has none: see `hsm` in its node.yaml"
        )

    async def use(self, *args: Any, **more: Any) -> bytes:  # noqa: ARG002
        raise Unavailable(
            "this key is in a hardware security module (HSM), but this node has none: see `hsm` in its node.yaml"
        )

    sign_with_managed_key = use

    async def check_decryption(self, label: str, object_id: bytes, kind: str, algorithm: str, value: bytes) -> None:
        """Accept any algorithm, like an unreachable HSM."""

    async def destroy(self, label: str, object_id: bytes = b"") -> None:  # noqa: ARG002
        raise Unavailable(
            "a deleted key is in a hardware security module (HSM), but this node has none: see `hsm` in node.yaml"
        )


def require_hsm(hsm: Hsm) -> None:
    """Raise Unimplemented if there is no HSM. Call this before scheduling the destruction of an HSM object."""
    if isinstance(hsm, NoHsm):
        raise Unimplemented(
            "no hardware security module (HSM) is configured: add the section `hsm` to every node's"
            " node.yaml, or create the key without an HSM"
        )


def label_of(key_id: str) -> str:
    """Return the HSM label of all objects of a key. A recovered key's ID may add a suffix to the original's."""
    return f"{OWN_LABEL_PREFIX}{key_id.partition('.')[0]}"


def mark_for_destruction(view: StorageView, leftover: str, after: int = 0) -> None:
    """Mark HSM objects for destruction once the Unix time `after` has passed.

    leftover: a key's label for all its objects, or "<label>:<object ID in hex>" for one object.
    """
    view.put(f"{LEFTOVER}/{leftover}", str(after).encode())


async def generate_hsm_key(hsm: Hsm, label: str, object_id: bytes, key_type: str) -> bytes:
    """Generate a key in the HSM under a PKCS#11 label and object ID.

    Return its public key as SubjectPublicKeyInfo, or b"" for a symmetric key.
    """
    der = await hsm.generate(label, object_id, key_type)
    if not der:
        return b""
    public = serialization.load_der_public_key(der)
    return public.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)


async def destroy_leftover(hsm: Hsm, context: PeriodicContext, view: StorageView) -> bool:
    """Destroy one HSM object that is marked for destruction and due. Return whether there may be more."""

    async def destroy(leftover: str) -> bool:
        since = await view.get(f"{LEFTOVER}/{leftover}")
        latest = int(context.now.timestamp()) + TAKEN_S
        if since is not None and is_ahead(int(since), latest):
            mark_for_destruction(view, leftover, latest)
        if since is None or int(since) > context.now.timestamp():
            return False
        label, _, object_id = leftover.partition(":")
        try:
            await hsm.destroy(label, bytes.fromhex(object_id))
        except HoldfastError as error:
            log.warning("hsm_keys_not_destroyed", problem=error.reason)
            raise
        view.delete(f"{LEFTOVER}/{leftover}")
        return True

    async for leftover in scan(view, LEFTOVER):
        if await context.attempt(f"{LEFTOVER}/{leftover}", destroy, leftover):
            return True
    return False
