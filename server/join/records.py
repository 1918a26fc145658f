"""The stored records for joining, under `cluster/join/`.

They are encrypted, and are never replicated to another cluster because they are this cluster's identity.

    ca                 the cluster CA's certificate and private key, if imported
    tokens/<id>        a join token; <id> is the hash of its secret
    nodes/<node id>    an admitted node: a founding member, or added manually or with a token
"""

from datetime import datetime

import msgspec

from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.redacted import Redacted

PREFIX = "cluster/join"
CA = "ca"
TOKENS = "tokens"
NODES = "nodes"


class StoredCa(Redacted, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The cluster CA's certificate and private key, both in PEM."""

    certificate: bytes
    private_key: bytes
    format: int = FORMAT


class StoredToken(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A stored join token.

    node_id: the only id that may use the token; empty allows any new id.
    hosts: the only hosts that the certificate may include; empty allows those of the node's addresses.
    voter: whether the node is promoted once it has caught up.
    share_keys: whether members may send the root key to the node.
    used_by: the node that redeemed the token.
    """

    created: datetime
    expires: datetime
    node_id: str = ""
    hosts: tuple[str, ...] = ()
    voter: bool = True
    share_keys: bool = False
    used_by: str = ""
    format: int = FORMAT


class StoredNode(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """An admitted node. share_keys: whether members may send the root key to it."""

    joined: datetime
    share_keys: bool
    format: int = FORMAT


def encode(record: StoredCa | StoredToken | StoredNode) -> bytes:
    """Encode a record for storage."""
    return msgspec.msgpack.encode(record)


def decode[R: (StoredCa, StoredToken, StoredNode)](stored: bytes, form: type[R]) -> R:
    """Decode a stored record. Raises BadRecord."""
    return decode_record(stored, form, "a record about joining nodes")
