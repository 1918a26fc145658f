"""Rekey: the holders of the current key shares generate a new set of shares, with a new threshold.

    init -> a threshold of current shares -> the new shares are returned, once
         -> (verification) a threshold of new shares -> the new set takes effect

With verification, the new seal configuration waits in the ceremony's encrypted record, and the old one stays in effect
until a threshold of the *new* shares has been submitted. No crash or lost response can then leave a cluster whose
shares no operator has. Without verification, the response with the new shares can be lost after the switch.

The seal configuration is one record, so exactly one set of shares is valid at any time. The root key changes only on
request (`root_rotation.py`), and then always with verification.

New shares that may be valid are returned even if no audit device recorded the response. The request itself was audited,
and withholding the shares would leave them with no holder. A node that is sealed stops waiting for the outcome of a
rekey or root token generation, because the request holds keys and shares.
"""

import asyncio
import hmac

import msgspec

from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.ceremony import (
    NONCE_BYTES,
    CeremonyStore,
    CeremonyView,
    ShareCollector,
    already_in_progress,
    check_nonce,
    not_in_progress,
)
from holdfast.cluster.seal.initialize import split_counts
from holdfast.cluster.seal.recipients import Recipients
from holdfast.cluster.seal.records import SealConfig, decode_config, encode_config
from holdfast.cluster.seal.root_rotation import RootRotation
from holdfast.cluster.seal.seal import SealManager
from holdfast.cluster.seal.share_set import make_share_set
from holdfast.cluster.seal.shares import Shares
from holdfast.proto import unseal_keys
from holdfast.proto.errors import Conflict, Corruption, FailedPrecondition, OutcomeUnknown, Unavailable
from holdfast.storage.batch import Batch, Put
from holdfast.storage.decoding import encode_after_format
from holdfast.storage.keyring import KEY_BYTES

PATH = "cluster/ceremony/rekey"
BACKUP_PATH = "cluster/ceremony/rekey-backup"

PROTECTED_MS = 600_000
"""How long a rekey that was started as in Vault needs its nonce to be cancelled."""

_WHAT = "rekey"
_BEGIN = "holdfast operator rekey -init"
_ATTEMPTS_MAX = 5


class ShareBackup(msgspec.Struct, frozen=True, kw_only=True):
    """A set of key shares, each encrypted to the OpenPGP key whose fingerprint has the same position."""

    nonce: str
    set_id: str
    fingerprints: tuple[str, ...]
    texts: tuple[str, ...]


class RekeyRecord(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """The replicated state of a rekey.

    pending: the encoded seal configuration that awaits verification; empty until the new shares are generated.
    verification_nonce: identifies the verification round; empty until then.
    replaces: the id of the share set that authorized the new shares; empty until then.
    rotate_root_key: whether the new shares are for a new root key.
    """

    nonce: str
    shares: int
    threshold: int
    verify: bool
    recipients: Recipients | None = None
    pending: bytes = b""
    verification_nonce: str = ""
    replaces: str = ""
    rotate_root_key: bool = False
    backup: bool = False
    """Whether the new shares are stored."""
    pending_backup: ShareBackup | None = None
    protected_until_ms: int = 0

    def __repr__(self) -> str:
        return f"<RekeyRecord pending={bool(self.pending)}>"


class RekeyStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The status of a rekey. It contains no secret.

    set_id: the id of the current share set.
    nonce: identifies the ceremony; empty if none is in progress.
    progress, required: the number of current shares submitted and required.
    verification_*: the nonce and progress of the verification round, once it has started.
    sealed_nodes: the nodes that did not receive the root key when its rotation completed.
    """

    set_id: str
    required: int
    nonce: str = ""
    shares: int = 0
    threshold: int = 0
    progress: int = 0
    verify: bool = False
    verification_nonce: str = ""
    verification_progress: int = 0
    recipients: str = ""
    fingerprints: tuple[str, ...] = ()
    complete: bool = False
    rotate_root_key: bool = False
    sealed_nodes: tuple[str, ...] = ()
    backup: bool = False


class NewShares(msgspec.Struct, frozen=True, kw_only=True):
    """New key shares, which are returned only once.

    texts: the shares, encrypted if there are recipients.
    in_force: "yes"; "pending" until they are verified; or "unknown", in which case the holders must keep both sets
        until the status shows which one is valid.
    """

    texts: tuple[str, ...]
    set_id: str
    threshold: int
    in_force: str
    verification_nonce: str = ""
    fingerprints: tuple[str, ...] = ()
    backup: bool = False

    def __repr__(self) -> str:
        return f"<NewShares {len(self.texts)}, set {self.set_id}, active: {self.in_force}>"


class Rekey:
    """Runs a rekey on the leader, one at a time per cluster. `root_rotation` is required to replace the root key."""

    def __init__(
        self,
        consensus: Consensus,
        seal: SealManager,
        *,
        runtime: Runtime,
        wait_s: float = 60.0,
        root_rotation: RootRotation | None = None,
    ) -> None:
        self._root_rotation = root_rotation
        self._seal = seal
        self._runtime = runtime
        self._current = ShareCollector(runtime.random_bytes)
        self._new = ShareCollector(runtime.random_bytes)
        self._lock = asyncio.Lock()
        self._store = CeremonyStore(PATH, RekeyRecord, consensus=consensus, seal=seal, runtime=runtime, wait_s=wait_s)

    def reset(self) -> None:
        """Discard the submitted shares, after losing leadership or being sealed. The ceremony continues."""
        self._current.reset()
        self._new.reset()

    async def status(self) -> RekeyStatus:
        """Return the status of the rekey. Raises Sealed, NotLeader or NoLeader."""
        return self._status(await self._store.open())

    async def init(
        self,
        *,
        shares: int,
        threshold: int,
        verify: bool,
        recipients: Recipients | None,
        rotate_root_key: bool = False,
        backup: bool = False,
        protected: bool = False,
    ) -> RekeyStatus:
        """Start a rekey. 0 for `shares` and `threshold` selects the defaults, 5 and 3.

        backup: store the new shares, if they are encrypted to recipients. protected: see `cancel`.

        Raises InvalidArgument; FailedPrecondition if a rekey is in progress or the root key cannot be rotated; or
        OutcomeUnknown, which the status resolves.
        """
        shares, threshold = split_counts(shares, threshold)
        async with self._lock:
            view = await self._store.open()
            if view.record is not None:
                raise already_in_progress(_WHAT, view.record.nonce)
            if rotate_root_key:
                await self._rotation().check()
            record = RekeyRecord(
                nonce=self._nonce(),
                shares=shares,
                threshold=threshold,
                verify=verify or rotate_root_key,
                recipients=recipients,
                rotate_root_key=rotate_root_key,
                backup=backup and recipients is not None,
                protected_until_ms=self._runtime.now_ms() + PROTECTED_MS if protected else 0,
            )
            self._store.put(view, record)
            await self._commit(view)
            view.record = record
            return self._status(view)

    async def submit_share(self, nonce: str, text: str, *, deadline: float | None = None) -> RekeyStatus | NewShares:
        """Submit a current share. The share that reaches the threshold returns the new shares.

        deadline: the event loop time at which to stop waiting for the commit, so that the response with the new shares
            is still delivered.

        Raises InvalidArgument (wrong nonce), ShareRejected or FailedPrecondition. NotLeader, NoLeader, Overloaded and
        Conflict mean that no new shares were created and all shares must be submitted again.
        """
        async with self._lock:
            view = await self._store.open()
            record = _active_record(view)
            if record.pending:
                raise FailedPrecondition(
                    "the new shares were already generated and await verification: submit them with `holdfast"
                    " operator rekey -verify`, or cancel the rekey and start again",
                    details={"verification_nonce": record.verification_nonce},
                )
            check_nonce(nonce, record.nonce)
            share_key = self._current.submit_share(record.nonce, view.config, text)
            if share_key is None:
                return self._status(view)
            return await self._generate_shares(view, view.config.unwrap(share_key), deadline)

    async def verify(self, nonce: str, text: str) -> RekeyStatus:
        """Submit a new share for verification. The share that reaches the new threshold activates the new set.

        Raises the errors of `submit_share`, or OutcomeUnknown; the set id in the status then shows which set is valid.
        """
        async with self._lock:
            view = await self._store.open()
            record = _active_record(view)
            if not record.pending:
                raise FailedPrecondition("there are no new shares to verify yet: submit the current shares first")
            check_nonce(nonce, record.verification_nonce)
            if record.replaces not in ("", view.config.set_id.hex()):
                raise FailedPrecondition(
                    f"these new shares were to replace the set {record.replaces}, which is no longer current:"
                    " a snapshot taken during a rekey was restored; cancel the rekey and start again"
                )
            pending = decode_config(record.pending)
            share_key = self._new.submit_share(record.verification_nonce, pending, text)
            if share_key is None:
                return self._status(view)
            return await self._activate(view, pending, pending.unwrap(share_key))

    async def cancel(self, nonce: str = "", *, needs_nonce: bool = False) -> RekeyStatus:
        """Cancel the rekey. The current shares stay valid, and any unverified new shares become void.

        A non-empty `nonce` must match. Raise FailedPrecondition if no rekey is in progress.
        needs_nonce: a rekey that was started as `protected` requires the nonce for PROTECTED_MS.
        """
        async with self._lock:
            view = await self._store.open()
            record = _active_record(view)
            if nonce or (needs_nonce and self._runtime.now_ms() < record.protected_until_ms):
                check_nonce(nonce, record.nonce)
            self._store.delete(view)
            await self._commit(view)
            self.reset()
            view.record = None
            return self._status(view)

    async def backup(self) -> ShareBackup | None:
        """Return the backup of the current shares, if there is one."""
        view = await self._store.open()
        backup = await self._store.read(view.transaction, BACKUP_PATH, ShareBackup, "the backup of the key shares")
        return backup if backup is not None and backup.set_id == view.config.set_id.hex() else None

    async def delete_backup(self) -> None:
        """Delete the backup of the shares, if there is one."""
        async with self._lock:
            view = await self._store.open()
            view.transaction.delete(BACKUP_PATH)
            await self._commit(view)

    async def stores_keys(self) -> bool:
        """Return whether every rekey to OpenPGP keys stores them for `sys/init/keys`."""
        return await _stores_keys(await self._store.open())

    async def start_storing_keys(self) -> None:
        """Store the backup's keys for `sys/init/keys`. Raises FailedPrecondition if there is no current backup."""
        async with self._lock:
            view = await self._store.open()
            backup = await self.backup()
            if backup is None:
                raise FailedPrecondition(f"there are no encrypted keys to store: run `{_BEGIN} -pgp-keys=... -backup`")
            if not await self._store.commit(view, more=_store_keys(backup, view.config.threshold)):
                raise Conflict("the unseal keys were changed concurrently: try again")

    async def stop_storing_keys(self) -> None:
        """Delete the keys of `sys/init/keys`. Later rekeys store none."""
        async with self._lock:
            view = await self._store.open()
            view.transaction.delete_in_clear(unseal_keys.RECORD_KEY)
            await self._commit(view)

    async def restart_verification(self) -> RekeyStatus:
        """Discard the submitted new shares and generate a new verification nonce. Raises FailedPrecondition."""
        async with self._lock:
            view = await self._store.open()
            record = _active_record(view)
            if not record.pending:
                raise FailedPrecondition("there are no new shares to verify yet: submit the current shares first")
            view.record = msgspec.structs.replace(record, verification_nonce=self._nonce())
            self._store.put(view, view.record)
            await self._commit(view)
            self._new.reset()
            return self._status(view)

    async def recover(self, nonce: str, root_key: bytes, *, deadline: float | None = None) -> NewShares:
        """Generate the rekey's new shares, authorized by the root key itself instead of the current shares.

        The caller obtains `root_key` from an auto-unseal provider. Raise FailedPrecondition if it differs from this
        node's root key, or if new shares already await verification.
        """
        async with self._lock:
            view = await self._store.open()
            record = _active_record(view)
            check_nonce(nonce, record.nonce)
            if record.pending:
                raise FailedPrecondition("new shares await verification: verify them, or cancel the rekey")
            if not self._holds(root_key):
                raise FailedPrecondition("the recovered key is not this cluster's root key: no shares were generated")
            return await self._generate_shares(view, root_key, deadline)

    async def _generate_shares(
        self, view: CeremonyView[RekeyRecord], root_key: bytes, deadline: float | None
    ) -> NewShares:
        """Generate new shares and commit them, as active or as pending verification."""
        record = _active_record(view)
        config, share_set = make_share_set(
            root_key=self._runtime.random_bytes(KEY_BYTES) if record.rotate_root_key else root_key,
            shares=record.shares,
            threshold=record.threshold,
            cluster_id=view.config.cluster_id,
            cluster_name=view.config.cluster_name,
            created_ms=view.config.created_ms,
            random_bytes=self._runtime.random_bytes,
        )
        recipients = record.recipients
        texts = share_set.texts if recipients is None else recipients.encrypt(share_set.texts)
        pending_nonce = self._nonce() if record.verify else ""
        backup = None
        if recipients is not None and (record.backup or (recipients.kind == "pgp" and await _stores_keys(view))):
            fingerprints = recipients.fingerprints()
            backup = ShareBackup(nonce=record.nonce, set_id=config.set_id.hex(), fingerprints=fingerprints, texts=texts)
        for _ in range(_ATTEMPTS_MAX):
            public = Batch()
            if pending_nonce:
                changed = msgspec.structs.replace(
                    record,
                    pending=encode_config(config),
                    verification_nonce=pending_nonce,
                    replaces=view.config.set_id.hex(),
                    pending_backup=backup,
                )
                self._store.put(view, changed)
            else:
                public = await self._finish(view, backup)
            wait_s = None if deadline is None else deadline - asyncio.get_running_loop().time()
            if wait_s is not None and wait_s <= 0:
                raise Unavailable(
                    "the request's deadline is too close: no shares were generated; submit the shares again"
                )
            try:
                done = await self._store.commit(
                    view, seal=None if pending_nonce else config, more=public, wait_s=wait_s
                )
            except OutcomeUnknown:
                return _new_shares(record, share_set, texts, "unknown", pending_nonce)
            if done:
                return _new_shares(record, share_set, texts, "pending" if pending_nonce else "yes", pending_nonce)
            # A concurrent change: a rotation, a re-encryption, or the end of this ceremony.
            seen = view.seal_revision
            view = await self._store.open()
            if view.record != record or view.seal_revision != seen:
                break
        raise Conflict("the rekey was changed concurrently: no shares were generated; check its status")

    async def _activate(self, view: CeremonyView[RekeyRecord], pending: SealConfig, root_key: bytes) -> RekeyStatus:
        rotation = self._rotation() if _active_record(view).rotate_root_key else None
        if rotation is None and not self._holds(root_key):
            raise Corruption("the new key shares unlock a different root key than this node holds: cancel the rekey")
        record, seen = view.record, view.seal_revision
        for _ in range(_ATTEMPTS_MAX):
            public = await self._finish(view, _active_record(view).pending_backup)
            more = Batch() if rotation is None else await rotation.prepare(root_key)
            more = msgspec.structs.replace(more, puts=more.puts + public.puts)
            if await self._store.commit(view, seal=pending, more=more):
                return RekeyStatus(
                    set_id=pending.set_id.hex(),
                    required=pending.threshold,
                    complete=True,
                    rotate_root_key=rotation is not None,
                    sealed_nodes=() if rotation is None else await rotation.finish(),
                )
            view = await self._store.open()
            if view.record != record or view.seal_revision != seen:
                break
        raise Conflict("the rekey was changed concurrently: check its status")

    async def _finish(self, view: CeremonyView[RekeyRecord], backup: ShareBackup | None) -> Batch:
        """End the rekey in the transaction that activates its shares.

        Return the write that replaces the stored unseal keys, if the cluster has any, for the same commit.
        """
        self._store.delete(view)
        if backup is None:
            return Batch()
        record = _active_record(view)
        if record.backup:
            view.transaction.put(BACKUP_PATH, encode_after_format(backup))
        return _store_keys(backup, record.threshold) if await _stores_keys(view) else Batch()

    def _rotation(self) -> RootRotation:
        if self._root_rotation is None:
            raise FailedPrecondition("this node cannot rotate the root key: run a rekey without root key rotation")
        return self._root_rotation

    def _holds(self, root_key: bytes) -> bool:
        return self._seal.with_root_key(lambda held: hmac.compare_digest(held, root_key))

    async def _commit(self, view: CeremonyView[RekeyRecord]) -> None:
        if not await self._store.commit(view):
            raise Conflict("the rekey was changed concurrently: check its status and try again")

    def _status(self, view: CeremonyView[RekeyRecord]) -> RekeyStatus:
        config, record = view.config, view.record
        if record is None:
            return RekeyStatus(set_id=config.set_id.hex(), required=config.threshold)
        return RekeyStatus(
            set_id=config.set_id.hex(),
            required=config.threshold,
            nonce=record.nonce,
            shares=record.shares,
            threshold=record.threshold,
            progress=self._current.submitted(record.nonce),
            verify=record.verify,
            backup=record.backup,
            rotate_root_key=record.rotate_root_key,
            verification_nonce=record.verification_nonce,
            verification_progress=self._new.submitted(record.verification_nonce) if record.pending else 0,
            recipients="" if record.recipients is None else record.recipients.kind,
            fingerprints=() if record.recipients is None else record.recipients.fingerprints(),
        )

    def _nonce(self) -> str:
        return self._runtime.random_bytes(NONCE_BYTES).hex()


async def _stores_keys(view: CeremonyView[RekeyRecord]) -> bool:
    """Outdated keys count too, so that storing resumes after a rekey without OpenPGP keys."""
    return await view.transaction.get_in_clear(unseal_keys.RECORD_KEY) is not None


def _store_keys(shares: ShareBackup, threshold: int) -> Batch:
    keys = unseal_keys.EncryptedUnsealKeys(
        set_id=shares.set_id, threshold=threshold, fingerprints=shares.fingerprints, keys=shares.texts
    )
    return Batch(puts=(Put(unseal_keys.RECORD_KEY, unseal_keys.encode(keys)),))


def _active_record(view: CeremonyView[RekeyRecord]) -> RekeyRecord:
    if view.record is None:
        raise not_in_progress(_WHAT, _BEGIN)
    return view.record


def _new_shares(record: RekeyRecord, made: Shares, texts: tuple[str, ...], in_force: str, nonce: str) -> NewShares:
    return NewShares(
        texts=texts,
        set_id=made.set_id.hex(),
        threshold=made.threshold,
        in_force=in_force,
        verification_nonce=nonce,
        backup=record.backup,
        fingerprints=() if record.recipients is None else record.recipients.fingerprints(),
    )
