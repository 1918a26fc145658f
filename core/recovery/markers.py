"""Reads and writes the markers of what was applied, so that repeating a command revives nothing that was deleted since.

After a failover, at the primary:

<mount>/merged/<digest>-<step>   empty; a merge rule has taken that step for an object
<mount>/merged/<digest>-progress the last record that an interrupted adoption wrote

After a restore:

local/restore/merged/<digest>    the digests of the paths that a repair has written
local/restore/adopted/<n>        those digests from before the last restore, in parts
local/restore/disabled/<digest>  an object that a repair disabled because it had been deleted
local/restore/deleted/<digest>   empty; the same object by the digest of its name, for its other differences
"""

import hashlib
from collections.abc import AsyncIterator, Callable, Iterable

import msgspec

from holdfast.core.plugin import records
from holdfast.core.plugin.internal.merging import COMPARED, ChangedObject, Step
from holdfast.core.plugin.names import scan
from holdfast.core.plugin.walking import scan_tree
from holdfast.core.recovery.restore.differences import Difference
from holdfast.core.recovery.restore.records import PREFIX
from holdfast.storage.decoding import FORMAT
from holdfast.storage.transaction import Transaction

MERGED = "merged"
ADOPTED = "adopted"
DISABLED = "disabled"
DELETED = "deleted"

PATH_DIGEST_BYTES = 8

_COMPLETE = b""
_ONCE = (Step.ADOPT, Step.RECOVER)


class MergeMarkers:
    """The markers of an unsent object that a rule merges into the area at a storage path."""

    def __init__(self, area: str, changed: ChangedObject) -> None:
        unsent = sorted(item for item in changed.records.items() if item[0] != COMPARED)
        digest = hashlib.sha256(msgspec.msgpack.encode((changed.name, unsent))).hexdigest()
        self._prefix = f"{area}/{MERGED}/{digest[:32]}"
        self.progress_path = f"{self._prefix}-progress"

    async def find_completed(self, txn: Transaction) -> list[Step]:
        """Return the steps that must not be repeated."""
        return [step for step in _ONCE if await txn.get(f"{self._prefix}-{step}") is not None]

    def encode(self, taken: Iterable[Step]) -> dict[str, bytes]:
        """Return the markers for the last batch of these steps."""
        return {f"{self._prefix}-{step}": _COMPLETE for step in taken if step in _ONCE}


async def load_progress(txn: Transaction, progress_path: str) -> str:
    """Return the last record that an interrupted adoption wrote, or ""."""
    return (await txn.get(progress_path) or b"").decode()


def digest_path(path: str) -> bytes:
    """Return the digest under which a restore's notes know a storage path."""
    return hashlib.sha256(path.encode(errors="surrogatepass")).digest()[:PATH_DIGEST_BYTES]


def note_merged(txn: Transaction, paths: Iterable[str]) -> None:
    """Make the records that a repair wrote part of the real history, so that their later deletion counts."""
    if digests := b"".join(map(digest_path, paths)):
        txn.put(f"{PREFIX}/{MERGED}/{hashlib.sha256(digests).hexdigest()[:32]}", digests)


async def load_repaired(begin: Callable[[], Transaction], folder: str) -> set[bytes]:
    """Return the digests of the paths that repairs wrote. folder: MERGED or ADOPTED."""
    digests: set[bytes] = set()
    async for name in scan(begin(), f"{PREFIX}/{folder}"):
        part = await begin().get(f"{PREFIX}/{folder}/{name}") or b""
        digests.update(part[start : start + PATH_DIGEST_BYTES] for start in range(0, len(part), PATH_DIGEST_BYTES))
    return digests


class RepeatedDeletion(msgspec.Struct, frozen=True, kw_only=True):
    """A repaired difference, which the next restore opens again."""

    difference: Difference
    records: dict[str, bytes | None]
    """Its replaced records, without key material."""
    format: int = FORMAT

    def to_object(self) -> ChangedObject:
        """Return the object as the history that deleted it has it."""
        return ChangedObject(name=self.difference.name, path=self.difference.path, records=self.records)


def note_disabled(txn: Transaction, digest: str, deletion: RepeatedDeletion) -> None:
    """Remember that the repair of the difference with this digest disabled a deleted object."""
    for path, marker in encode_disabled(digest, deletion).items():
        txn.put(path, marker)


def encode_disabled(digest: str, deletion: RepeatedDeletion) -> dict[str, bytes]:
    """Return what `note_disabled` stores, by path."""
    return {
        f"{PREFIX}/{DISABLED}/{digest}": msgspec.msgpack.encode(deletion),
        _deleted_path(deletion.difference): _COMPLETE,
    }


async def was_deleted(txn: Transaction, difference: Difference) -> bool:
    """Return whether `note_disabled` was called for any difference of this object."""
    return await txn.get(_deleted_path(difference)) is not None


def _deleted_path(difference: Difference) -> str:
    return f"{PREFIX}/{DELETED}/{_digest(f'{difference.mount.prefix}/{difference.rule_name}{difference.name}')}"


def list_disabled(txn: Transaction) -> AsyncIterator[str]:
    """Yield the digests for `load_disabled`."""
    return scan_tree(txn, f"{PREFIX}/{DISABLED}")


async def load_disabled(txn: Transaction, digest: str) -> RepeatedDeletion | None:
    """Return the deletion that a repair repeated by disabling. Raises BadRecord."""
    return await records.find(txn, f"{PREFIX}/{DISABLED}/{digest}", RepeatedDeletion)


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:32]
