"""The keys of an unsealed node: the root key, the keyring and the barrier. None of them is ever printed.

The root key is retained while the node is unsealed, because a keyring rotated on another node arrives wrapped under it.

Python limits what can be guaranteed about memory. After `close`, no object here refers to a key, and CPython frees
unreferenced objects immediately. But it does not overwrite freed memory, `bytes` are immutable, and the cryptography
library copies keys into its own contexts. Traces may therefore remain until the memory is reused.
"""

from collections.abc import Awaitable, Callable
from typing import Never

from holdfast.cluster.seal.records import KEYRING_KEY
from holdfast.cluster.seal.retained_keyrings import RetainedKeyrings
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import Precondition, Record
from holdfast.storage.keyring import Keyring


class OpenKeys:
    """The keys of an unsealed node. `close` also disables the barrier for callers that still hold it."""

    __slots__ = ("_root_key", "_source", "barrier")

    def __init__(self, root_key: bytes, barrier: Barrier, source: tuple[Record, RetainedKeyrings]) -> None:
        self._source = source
        self.barrier = barrier
        self._root_key = root_key

    @classmethod
    def unwrap(
        cls,
        root_key: bytes,
        record: Record,
        retained: RetainedKeyrings,
        random_bytes: Callable[[int], bytes],
        refresh: Callable[[], Awaitable[None]] | None = None,
    ) -> OpenKeys:
        """Decrypt the keyring record. Raise Corruption if the root key does not decrypt it."""
        keyring = Keyring.unwrap(record.value, root_key, retained.wrapped.values())
        return cls(root_key, Barrier(keyring, random_bytes, fence=_fence(record), refresh=refresh), (record, retained))

    def adopt(self, record: Record, retained: RetainedKeyrings) -> None:
        """Decrypt a newer keyring record and switch to it. Raises Corruption."""
        if (record, retained) != self._source:
            self.barrier.adopt(Keyring.unwrap(record.value, self._root_key, retained.wrapped.values()), _fence(record))
            self._source = record, retained

    def replace_root_key(self, root_key: bytes, record: Record, retained: RetainedKeyrings) -> None:
        """Switch to a rotated root key and the keyring that came with it. Raises Corruption."""
        self._root_key = root_key
        self.adopt(record, retained)

    def with_root_key[T](self, use: Callable[[bytes], T]) -> T:
        """Call `use` with the root key and return its result. `use` must not retain the key."""
        return use(self._root_key)

    def close(self) -> None:
        """Close the barrier and drop the root key."""
        self.barrier.close()
        self._root_key = b""

    def __repr__(self) -> str:
        return f"<OpenKeys {self.barrier!r}>"

    def __reduce__(self) -> Never:
        raise TypeError("keys are never copied or serialised")


def _fence(record: Record) -> Precondition:
    return Precondition(KEYRING_KEY, record.revision)
