"""Collection of key shares up to the threshold. This module does no I/O.

Submitted shares are held only here. They are discarded when the key is reconstructed, when verification fails, and on
`reset`. Rekey and root token generation collect their shares with the same class.
"""

from collections.abc import Callable

from holdfast.cluster.seal import shamir
from holdfast.cluster.seal.shares import Share, rejected

_NONCE_BYTES = 16


class UnsealProgress:
    """Collects shares of one set, for one attempt at a time.

    verify: raises ShareRejected if a reconstructed key is wrong.
    random_bytes: generates the nonces that identify attempts; they are not secret.
    """

    def __init__(
        self, *, set_id: bytes, threshold: int, verify: Callable[[bytes], None], random_bytes: Callable[[int], bytes]
    ) -> None:
        assert 1 <= threshold <= shamir.SHARES_MAX
        self.set_id = set_id
        self.threshold = threshold
        self._verify = verify
        self._random_bytes = random_bytes
        self._nonce = ""
        self._submitted: dict[int, bytes] = {}

    @property
    def nonce(self) -> str:
        """The id of the current attempt, 32 hex digits; empty if there is none."""
        return self._nonce

    @property
    def submitted(self) -> int:
        """The number of distinct shares submitted in this attempt: 0 to threshold - 1."""
        return len(self._submitted)

    def submit_share(self, share: Share) -> bytes | None:
        """Add a share. Return the 32-byte share key if this share reaches the threshold, otherwise None.

        Raises ShareRejected. If details["kind"] is "other_set" or "repeated", the progress is unchanged; if it is
        "wrong_set" (the shares do not reconstruct the key), all shares are discarded.
        """
        if share.set_id != self.set_id:
            raise rejected(
                "other_set",
                f"the share belongs to the set {share.set_id.hex()}, but this cluster is sealed with the set"
                f" {self.set_id.hex()}: it is from another cluster or from before a rekey; use the shares of"
                " this set",
            )
        if share.threshold != self.threshold:
            raise rejected(
                "other_set",
                f"the share names the set {share.set_id.hex()} with a threshold of {share.threshold}, but this"
                f" set's threshold is {self.threshold}: it does not belong to this cluster's set",
            )
        if share.x in self._submitted:
            raise rejected(
                "repeated", f"share number {share.x} was already submitted: submit another holder's share, or reset"
            )
        if not self._nonce:
            self._nonce = self._random_bytes(_NONCE_BYTES).hex()
        self._submitted[share.x] = share.core
        assert len(self._submitted) <= self.threshold
        if len(self._submitted) < self.threshold:
            return None
        try:
            share_key = shamir.combine(list(self._submitted.values()))
            self._verify(share_key)
        finally:
            self.reset()
        return share_key

    def reset(self) -> None:
        """Discard the submitted shares and end the attempt."""
        self._submitted.clear()
        self._nonce = ""

    def __repr__(self) -> str:
        return f"<UnsealProgress {self.submitted} of {self.threshold}>"
