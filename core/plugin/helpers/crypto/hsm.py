"""Keys in the nodes' hardware security module, for engines that have some.

hsm-leftover/<label>          there when all objects of a key are to be destroyed in the module
hsm-leftover/<label>:<which>  the same of one object; each holds from when on

No transaction spans the module. So what is made there for a new key is a leftover first, and none any more with the
write that stores the key: whatever a crash leaves behind is destroyed. A key that is removed becomes a leftover with
the same write, and the module may be away meanwhile.
"""

from __future__ import annotations

from typing import Any, Protocol

import structlog
from cryptography.hazmat.primitives import serialization

from holdfast.core.plugin.context import StorageView
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.proto.errors import Fatal, HoldfastError, Unavailable, Unimplemented

LEFTOVER = "hsm-leftover"

TAKEN_S = 120
"""How long after its intent a new key may still be stored, in seconds; then it is destroyed."""

ID_BYTES = 16

log = structlog.stdlib.get_logger(__name__)


class Hsm(Protocol):
    """The module of this node. Every method raises Unavailable when the module does not answer."""

    async def generate(self, label: str, which: bytes, kind: str) -> bytes:
        """Make a key that never leaves it. Its public half, in DER; empty for a symmetric one."""
        ...

    async def bring(self, label: str, which: bytes, kind: str, private: bytes) -> None:
        """Put a key there that was made elsewhere, as `import_form` has it. From then on it never leaves the module."""
        ...

    async def use(
        self,
        label: str,
        which: bytes,
        kind: str,
        does: str,
        algorithm: str,
        value: bytes,
        *,
        iv: bytes = b"",
        aad: bytes = b"",
    ) -> bytes:
        """What a key makes of a value, by the names of JSON Web Algorithms."""
        ...

    async def destroy(self, label: str, which: bytes = b"") -> None:
        """Destroy one object of a key, or all. Those that are not there do no harm."""
        ...


class NoHsm:
    """Of a node whose configuration names none."""

    async def generate(self, label: str, which: bytes, kind: str) -> bytes:  # noqa: ARG002
        """See Hsm."""
        raise Unavailable("this node has no hardware security module, where this key is: see `hsm` in its node.yaml")

    async def bring(self, label: str, which: bytes, kind: str, private: bytes) -> None:  # noqa: ARG002
        """See Hsm."""
        raise Unavailable("this node has no hardware security module, where this key is: see `hsm` in its node.yaml")

    async def use(self, *args: Any, **more: Any) -> bytes:  # noqa: ARG002
        """See Hsm."""
        raise Unavailable("this node has no hardware security module, where this key is: see `hsm` in its node.yaml")

    async def destroy(self, label: str, which: bytes = b"") -> None:  # noqa: ARG002
        """See Hsm."""
        raise Unavailable("this node has no hardware security module, where a deleted key is: see `hsm` in node.yaml")


def check_there(hsm: Hsm) -> None:
    """Raise Unimplemented without a module, before anything is entered that only a module could destroy."""
    if isinstance(hsm, NoHsm):
        raise Unimplemented(
            "no hardware security module is set up here: name one in the section `hsm` of every node's node.yaml, or"
            " create the key without it"
        )


def label_of(key_id: str) -> str:
    """The label of all that belongs to a key in the hardware security module."""
    return f"holdfast-{key_id}"


def leave(view: StorageView, leftover: str, after: int = 0) -> None:
    """Have that destroyed in the hardware security module, after a moment in Unix seconds."""
    view.put(f"{LEFTOVER}/{leftover}", str(after).encode())


async def public_of_new(hsm: Hsm, label: str, which: bytes, kind: str) -> bytes:
    """Make a key. Its public half, SubjectPublicKeyInfo; empty for a symmetric one."""
    der = await hsm.generate(label, which, kind)
    if not der:
        return b""
    public = serialization.load_der_public_key(der)
    return public.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)


async def destroy_leftover(hsm: Hsm, context: PeriodicContext, view: StorageView) -> bool:
    """Destroy what is in the module and belongs to no key any more; whether there may be more."""
    for leftover in await view.list(LEFTOVER):
        since = await view.get(f"{LEFTOVER}/{leftover}")
        if since is None or int(since) > context.now.timestamp():
            continue
        label, _, which = leftover.partition(":")
        try:
            await hsm.destroy(label, bytes.fromhex(which))
        except HoldfastError as error:
            if isinstance(error, Fatal):
                raise
            log.warning("hsm_keys_not_destroyed", problem=error.reason)
            return False
        view.delete(f"{LEFTOVER}/{leftover}")
        return True
    return False
