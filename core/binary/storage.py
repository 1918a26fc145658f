"""A plugin's storage: confined to its mount, and usable only while its process is the mount's current one."""

import re
from collections.abc import Awaitable, Callable
from urllib.parse import unquote

from holdfast.cluster.raft.consensus import Applied, Consensus
from holdfast.core.mounts.plugin_help import DESCRIPTION_NAME
from holdfast.core.plugin.names import all_names
from holdfast.proto.errors import Conflict, Unavailable
from holdfast.storage.barrier import Barrier
from holdfast.storage.paths import local_path
from holdfast.storage.transaction import Transaction

_WRITE_S = 10.0
_ATTEMPTS_MAX = 8
_ESCAPED = re.compile(r"[%\x00-\x1f\x7f-\x9f]|^\.(?=\.?\Z)")
_REPLACED = "this plugin process no longer serves its mount: retry the request"


def record_path(key: str) -> str:
    """Return the path of a plugin's key below its mount. Segments that a storage path forbids are escaped."""
    names = (_ESCAPED.sub(lambda found: f"%{ord(found[0]):02X}", name) or "%" for name in key.split("/"))
    return "/".join(("data", *names))


def key_of(name: str) -> str:
    """Return the segment of a key that has this name in `record_path`."""
    return name[1:] if name in ("%", "%/") else unquote(name, encoding="latin-1")


class PluginStorage:
    """The storage of one plugin process.

    prefix: that of its mount. owner: a random value that identifies the process. has_ended: whether it has ended.
    """

    def __init__(
        self,
        consensus: Consensus,
        barrier: Callable[[], Barrier],
        prefix: str,
        owner: bytes,
        has_ended: Callable[[], bool],
    ) -> None:
        self._consensus, self._barrier, self._prefix, self._owner = consensus, barrier, prefix, owner
        self._owner_path = f"{local_path(prefix)}/owner"
        self._term, self._has_ended = consensus.leader_term(), has_ended
        self.local_prefixes: tuple[str, ...] = ()
        """The keys that are not sent to performance secondaries."""

    async def claim(self) -> None:
        """Become the mount's owner. Every write has the owner as a precondition, so older processes cannot write."""

        async def change(txn: Transaction) -> None:
            txn.put(self._owner_path, self._owner)

        await self._commit(change, self._begin)

    async def is_owner(self) -> bool:
        """Return whether the process may still use the storage."""
        try:
            await self.transaction()
        except Unavailable:
            return False
        return True

    async def get(self, key: str) -> bytes | None:
        """Return the value of a key, or None."""
        txn = await self.transaction()
        for path in self._paths(key):
            if (value := await txn.get(path)) is not None:
                return value
        return None

    async def keys(self, prefix: str) -> list[str]:
        """Return the sorted names directly below a folder. Folder names end in "/"."""
        txn, folder = await self.transaction(), record_path(prefix.removesuffix("/")) if prefix else "data"
        roots = {self._prefix, local_path(self._prefix)}
        return sorted({key_of(name) for root in roots for name in await all_names(txn, f"{root}/{folder}")})

    async def write(self, key: str, value: bytes | None) -> None:
        """Store a value, or delete the key if it is None. Return once that is durable on a quorum."""
        paths = self._paths(key)

        async def change(txn: Transaction) -> None:
            for path in paths:
                txn.delete(path)
            if value is not None:
                txn.put(paths[0], value)

        await self.update(change)

    async def store_description(self, record: bytes) -> None:
        """Store the plugin's help and OpenAPI document, which every node serves."""
        path = f"{self._prefix}/{DESCRIPTION_NAME}"

        async def change(txn: Transaction) -> None:
            if await txn.get(path) != record:
                txn.put(path, record)

        await self.update(change)

    def _paths(self, key: str) -> tuple[str, ...]:
        """Return where a key is written, and then where it may have been written before it was declared local."""
        path = f"{self._prefix}/{record_path(key)}"
        return (local_path(path), path) if key.startswith(self.local_prefixes) else (path,)

    def _check_process(self) -> None:
        if not self._term or self._consensus.leader_term() != self._term or self._has_ended():
            raise Unavailable(_REPLACED)

    async def _begin(self) -> Transaction:
        self._check_process()
        return Transaction(self._consensus, self._barrier())

    async def transaction(self) -> Transaction:
        """Begin a transaction that commits only while the process owns the mount. Raises Unavailable."""
        txn = await self._begin()
        if await txn.get(self._owner_path) != self._owner:
            raise Unavailable(_REPLACED)
        return txn

    async def update[T](self, change: Callable[[Transaction], Awaitable[T]]) -> T:
        """Commit a change while the process owns the mount, and return its result. Raises Unavailable or Conflict."""
        return await self._commit(change, self.transaction)

    async def _commit[T](
        self, change: Callable[[Transaction], Awaitable[T]], begin: Callable[[], Awaitable[Transaction]]
    ) -> T:
        """Evaluate a change until it is applied. Any write conflicts with a key rotation, as after a promotion."""
        for _ in range(_ATTEMPTS_MAX):
            txn = await begin()
            result = await change(txn)
            self._check_process()  # leadership may have changed during a read
            if not txn.writes or isinstance(await self._consensus.propose(txn.batch(), timeout_s=_WRITE_S), Applied):
                return result
            await self._barrier().refresh()
        raise Conflict("the storage write kept conflicting: retry the request")
