"""Shared code for key ceremonies (rekey and root token generation): the replicated record and share collection.

The nonce and the parameters of a ceremony are replicated in an encrypted record, so the ceremony survives a restart or
a leader change. Submitted shares exist only in the leader's memory, because storing them would lower the threshold for
anyone who can read them. After a leader change they must be submitted again.
"""

from collections.abc import Callable

import msgspec

from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal import reliable_commit, shares
from holdfast.cluster.seal.records import SEAL_KEY, SealConfig, decode_config, encode_config
from holdfast.cluster.seal.seal import SealManager
from holdfast.cluster.seal.unseal import UnsealProgress
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Uninitialized
from holdfast.storage.batch import Batch, Precondition, Put, RequestRecord
from holdfast.storage.decoding import decode_request_state, encode_after_format
from holdfast.storage.feature_level import FeatureLevel, level_of
from holdfast.storage.inconsistency import (
    checked,
)
from holdfast.storage.keyring import REQUEST_KEY_BYTES
from holdfast.storage.transaction import Transaction

NONCE_BYTES = 16
"""The length of the nonce that identifies a ceremony. The nonce is not secret."""


class ShareCollector:
    """Collects the shares for one nonce and one share set, and discards them when either changes."""

    def __init__(self, random_bytes: Callable[[int], bytes]) -> None:
        self._random_bytes = random_bytes
        self._nonce = ""
        self._progress: UnsealProgress | None = None

    def submit_share(self, nonce: str, config: SealConfig, text: str) -> bytes | None:
        """Add a key share. Once the threshold is reached, return the key that the shares combine to. Raises
        ShareRejected.
        """
        share = shares.decode(text)
        if self._progress is None or (self._nonce, self._progress.set_id) != (nonce, config.set_id):
            self.reset()
            self._nonce = nonce
            self._progress = UnsealProgress(
                set_id=config.set_id,
                threshold=config.threshold,
                verify=config.verify,
                random_bytes=self._random_bytes,
            )
        return self._progress.submit_share(share)

    def submitted(self, nonce: str) -> int:
        """Return how many shares were submitted for this nonce."""
        return self._progress.submitted if self._progress is not None and self._nonce == nonce else 0

    def reset(self) -> None:
        """Drop all shares."""
        if self._progress is not None:
            self._progress.reset()
        self._progress, self._nonce = None, ""

    def __repr__(self) -> str:
        return f"<ShareCollector {self._progress!r}>"


class CeremonyStore[R: msgspec.Struct]:
    """Reads and commits the record of a rekey or root token generation, together with the changes that it causes."""

    def __init__(
        self,
        path: str,
        record_type: type[R],
        *,
        consensus: Consensus,
        seal: SealManager,
        runtime: Runtime,
        wait_s: float,
    ) -> None:
        self._path = path
        self._kind = record_type
        self._consensus = consensus
        self._seal = seal
        self._runtime = runtime
        self._wait_s = wait_s

    async def open(self) -> CeremonyView[R]:
        """Read the record of the rekey or root token generation in progress, and the seal configuration.

        Leader only. Raises Sealed, NotLeader or NoLeader.
        """
        _ = self._seal.barrier
        if not self._consensus.leads():
            raise reliable_commit.not_leading(self._consensus.status())
        await self._consensus.read_barrier(timeout_s=reliable_commit.ATTEMPT_TIMEOUT_S)
        transaction = Transaction(self._consensus, self._seal.barrier)
        record = await self.read(transaction, self._path, self._kind, "a ceremony's record")
        seal_record = await self._consensus.get(SEAL_KEY)
        if seal_record is None:
            raise Uninitialized("the cluster is not initialized: run `holdfast operator init`")
        return CeremonyView(
            transaction=transaction,
            record=record,
            config=decode_config(seal_record.value),
            seal_revision=seal_record.revision,
            feature_level=level_of(seal_record.value),
        )

    async def read[T](self, transaction: Transaction, path: str, kind: type[T], what: str) -> T | None:
        """Return a decoded record, or None. `what` names it in errors. Raises Inconsistent."""

        async def load() -> T | None:
            stored = await transaction.get(path)
            return None if stored is None else decode_request_state(stored, kind, what)

        return await checked(transaction, load(), self._runtime.on_inconsistent)

    def put(self, view: CeremonyView[R], record: R) -> None:
        """Write the record of a rekey or root token generation in the view's transaction."""
        view.transaction.put(self._path, encode_after_format(record))

    def delete(self, view: CeremonyView[R]) -> None:
        """Delete the record of a rekey or root token generation in the view's transaction, which ends
        that operation.
        """
        view.transaction.delete(self._path)

    async def commit(
        self,
        view: CeremonyView[R],
        *,
        seal: SealConfig | None = None,
        more: Batch | None = None,
        wait_s: float | None = None,
    ) -> bool:
        """Commit the view's transaction if the seal configuration is unchanged. Return False on a conflict.

        seal: a configuration that replaces the current one.
        more: additional puts and preconditions.
        wait_s: the maximum time to wait for a definite outcome.

        Raises the errors of `reliable_commit.commit`.
        """
        more = more or Batch()
        first = view.transaction.batch()
        puts = () if seal is None else (Put(SEAL_KEY, encode_config(seal, view.feature_level)),)
        request = RequestRecord(key=self._runtime.random_bytes(REQUEST_KEY_BYTES), response=b"")
        batch = Batch(
            puts=puts + more.puts + first.puts,
            deletes=first.deletes,
            preconditions=(*first.preconditions, *more.preconditions, Precondition(SEAL_KEY, view.seal_revision)),
            request=request,
        )

        async def in_effect() -> bool:
            if await self._consensus.duplicate_of(request.key) is not None:
                return True
            _ = self._seal.barrier  # a sealed node stops waiting, because the caller's frames hold keys and shares
            return False

        news_of = (*batch.puts, *(Put(key, b"") for key in batch.deletes))[0].key
        done = await reliable_commit.commit(
            self._consensus,
            batch,
            in_effect=in_effect,
            news_of=news_of,
            wait_s=self._wait_s if wait_s is None else min(self._wait_s, wait_s),
        )
        if done:
            await self._seal.refresh()
        return done


class CeremonyView[R: msgspec.Struct]:
    """The state of a rekey or root token generation at one point in time, and the transaction that may change it."""

    __slots__ = ("config", "feature_level", "record", "seal_revision", "transaction")

    def __init__(
        self,
        *,
        transaction: Transaction,
        record: R | None,
        config: SealConfig,
        seal_revision: int,
        feature_level: FeatureLevel,
    ) -> None:
        self.transaction = transaction
        self.record = record
        self.config = config
        self.seal_revision = seal_revision
        self.feature_level = feature_level

    def __repr__(self) -> str:
        return f"<CeremonyView under_way={self.record is not None}>"


def check_nonce(given: str, nonce: str, *, field: str = "nonce") -> None:
    """Raise InvalidArgument unless `given` is the nonce of the ceremony in progress."""
    if given != nonce:
        raise InvalidArgument(
            "the nonce does not match the operation in progress, so the share may be meant for another one:"
            " check the status, confirm the nonce with the operator who started the operation, and submit it"
            " with the share",
            field=field,
        )


def already_in_progress(what: str, nonce: str) -> FailedPrecondition:
    """Return the error for starting a ceremony while one of the same kind is in progress."""
    return FailedPrecondition(
        f"a {what} is already in progress (nonce {nonce}): finish or cancel it first", details={"nonce": nonce}
    )


def not_in_progress(what: str, command: str) -> FailedPrecondition:
    """Return the error for a share or a cancellation when no ceremony is in progress."""
    return FailedPrecondition(f"no {what} is in progress: it was finished or cancelled, or never started (`{command}`)")
