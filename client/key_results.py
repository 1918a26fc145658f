"""The results of key management calls. No repr shows a share, an OTP or a token."""

from dataclasses import dataclass, field
from datetime import datetime


@dataclass(frozen=True)
class RekeyStatus:
    """The status of a rekey.

    set_id, required: the ID and threshold of the active shares.
    nonce: identifies the rekey in progress; empty if there is none.
    progress: the number of current shares submitted.
    verification_nonce: identifies the verification in progress.
    verification_progress: the number of new shares submitted towards `threshold`.
    rotate_root_key: whether the new shares are for a new root key.
    sealed_nodes: when a root key rotation completes, the nodes that have not received the new root key.
    warnings: when a rekey starts, what to consider before submitting shares.
    """

    set_id: str
    required: int
    nonce: str = ""
    shares: int = 0
    threshold: int = 0
    progress: int = 0
    verification_required: bool = False
    verification_nonce: str = ""
    verification_progress: int = 0
    recipients: str = ""
    fingerprints: tuple[str, ...] = ()
    rotate_root_key: bool = False
    sealed_nodes: tuple[str, ...] = ()
    warnings: tuple[str, ...] = field(default=(), compare=False)


@dataclass(frozen=True)
class NewShares:
    """The only copy of newly generated key shares.

    in_force: whether they are active: "yes", "pending" (until verified) or "unknown" (keep both sets and check the
        status).
    fingerprints: the recipient that each share is encrypted to, in order.
    """

    shares: tuple[str, ...] = field(repr=False)
    set_id: str
    threshold: int
    in_force: str
    verification_nonce: str = ""
    fingerprints: tuple[str, ...] = ()


@dataclass(frozen=True)
class RootStatus:
    """The status of root token generation.

    nonce: identifies the attempt in progress; empty if there is none.
    otp: set only in the first response, and only if the cluster generated it.
    encoded_token: set only in the response to the last share.
    """

    required: int
    nonce: str = ""
    progress: int = 0
    pgp_fingerprint: str = ""
    otp_length: int = 0
    complete: bool = False
    otp: str = field(default="", repr=False)
    encoded_token: str = field(default="", repr=False)


@dataclass(frozen=True)
class RotationPolicy:
    """The settings for automatic key rotation, re-encryption and the retention of old key terms."""

    interval_s: int
    max_encryptions: int
    reencrypt: bool
    rate: int
    keep_terms: int


@dataclass(frozen=True)
class Reencryption:
    """The progress of re-encrypting data to `target_term`."""

    target_term: int
    finished: bool
    scanned: int
    rewritten: int
    start_time: datetime | None
    finish_time: datetime | None


@dataclass(frozen=True)
class KeyStatus:
    """The status of the active key term. `encryptions` is the number reserved, an upper bound on those performed."""

    term: int
    install_time: datetime | None
    encryptions: int
    terms: int
    oldest_term: int
    policy: RotationPolicy
    reencryption: Reencryption | None
