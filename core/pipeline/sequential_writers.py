"""Recognizes writes that follow each other closely, because delaying one would delay all that come after it.

Any other write is *occasional*: see "Occasional writes" in DESIGN.md. A wrong guess only costs a little time.
"""

from holdfast.core.request import Request

SEQUENCE_GAP_S = 0.15
"""Writes that are closer are a sequence. A writer that pauses for longer loses under 5% by waiting for an entry."""

REMEMBERED_S = 2.0
"""A write is remembered for at least this long, and is forgotten by the first write after twice as long."""

_NEVER = float("inf")


class SequentialWriters:
    """When each connection, client and object last wrote. It keeps only hashes, so it holds no token or name."""

    def __init__(self) -> None:
        self._written_s: dict[int, float] = {}
        self._written_earlier_s: dict[int, float] = {}
        self._rotated_s = float("-inf")

    def record_writer(self, request: Request, now_s: float) -> bool:
        """Record a write, and return whether it continues a sequence of its writer.

        The writer is the connection. A script opens a new one each time, and is recognized by its token or, for a
        login, by its host. The node's own writes have no address, and always count as a sequence.
        """
        address = request.remote_address
        if not address:
            return True
        host, _, _port = address.rpartition(":")
        connection_gap_s = self._measure_gap_s(address, now_s)
        client_gap_s = self._measure_gap_s(request.token or host, now_s)
        writer_gap_s = client_gap_s if connection_gap_s == _NEVER else connection_gap_s
        return writer_gap_s < SEQUENCE_GAP_S

    def record_object(self, lock_key: str, now_s: float) -> bool:
        """Record an occasional write under an object's lock, if any, and return whether it closely follows another."""
        return bool(lock_key) and self._measure_gap_s(lock_key, now_s) < SEQUENCE_GAP_S

    def _measure_gap_s(self, name: str, now_s: float) -> float:
        """Record a write under a name, and return the time since the previous one."""
        if now_s - self._rotated_s >= REMEMBERED_S:
            self._forget_old_writes(now_s)
        key = hash(name)
        previous_s = self._written_s.get(key, self._written_earlier_s.get(key))
        self._written_s[key] = now_s
        return _NEVER if previous_s is None else now_s - previous_s

    def _forget_old_writes(self, now_s: float) -> None:
        self._written_earlier_s = self._written_s if now_s - self._rotated_s < 2 * REMEMBERED_S else {}
        self._written_s = {}
        self._rotated_s = now_s
