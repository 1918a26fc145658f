"""The HSM settings, and the messages between a node and its HSM worker processes.

Each message is msgpack with a 4-byte big-endian length prefix: first a `Login`, then one request at a time. The worker
responds to each.
"""

from typing import Literal

import msgspec

from holdfast.cluster.seal.providers.credentials import Pkcs11Credentials

LENGTH_BYTES = 4

OWN_LABEL_PREFIX = "holdfast-"
"""Begins the labels of the only objects that Holdfast destroys. A managed key's label never does."""


class HsmSettings(Pkcs11Credentials, frozen=True, kw_only=True, tag="pkcs11"):
    """The `hsm` section of node.yaml. `token` is the token's label."""

    token: str


class Login(msgspec.Struct, frozen=True, kw_only=True):
    """The first message to an HSM worker process. `spent` is the digest of a PIN that the HSM rejected earlier."""

    settings: HsmSettings
    spent: str = ""


class HsmRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A request to an HSM worker.

    label: the label of all objects that belong to a key.
    id: the id of one object; empty to destroy all of them.
    type: the key type, as the transit engine names it. "open_managed" generates a missing key only if it is set.
    public: the public key with which "sign_managed" verifies its signature, in DER.
    does, algorithm: the cryptographic operation, and its algorithm as named in JSON Web Algorithms.
    value: the input data, the key to import, or the keys to find in msgpack.
    seconds: the timeout.
    """

    operation: Literal["generate", "import", "use", "destroy", "find", "open_managed", "sign_managed", "find_managed"]
    label: str
    id: bytes = b""
    type: str = ""
    does: Literal["", "encrypt", "decrypt", "sign", "hmac", "wrap", "unwrap"] = ""
    algorithm: str = ""
    value: bytes = b""
    iv: bytes = b""
    aad: bytes = b""
    public: bytes = b""
    seconds: float = 0.0

    def __repr__(self) -> str:
        return f"<HsmRequest {self.operation}>"


class FoundKey(msgspec.Struct, frozen=True, kw_only=True):
    """The result of "open_managed"."""

    public: bytes
    """SubjectPublicKeyInfo in DER."""
    is_extractable: bool


Problem = Literal["", "value", "algorithm", "key", "replaced", "unusable", "import", "away"]


class HsmResponse(msgspec.Struct, frozen=True, kw_only=True):
    """A worker's response. `problem` classifies a failure; "away" means that the token failed and the worker exits."""

    data: bytes = b""
    problem: Problem = ""
    message: str = ""
    spent: str = ""

    def __repr__(self) -> str:
        return f"<HsmResponse {self.problem}>"
