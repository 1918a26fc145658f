"""Replicating clusters with real keys: every node has a seal and a key manager. One event loop, virtual time."""

import os
from functools import partial
from typing import Any

import msgspec
from support.node.seal_managers import bootstrap
from support.virtual.clusters.replicating import ReplicatingCluster, follow, until

from holdfast.cluster.leader_loop import LeaderLoop
from holdfast.cluster.raft.consensus import Applied
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication.downstream import check_dr_secondaries_current
from holdfast.cluster.replication.key_adoption import key_adoption_batch
from holdfast.cluster.replication.records import Mode
from holdfast.cluster.seal import rotation
from holdfast.cluster.seal.key_manager import KeyManager
from holdfast.cluster.seal.key_policy import KeyPolicy
from holdfast.cluster.seal.key_sender import UnsealResult
from holdfast.cluster.seal.providers.wraps import Renewal
from holdfast.cluster.seal.records import KEYRING_KEY
from holdfast.cluster.seal.rekey import NewShares, Rekey
from holdfast.cluster.seal.retained_keyrings import MARKER_KEY
from holdfast.cluster.seal.root_rotation import RootRotation
from holdfast.cluster.seal.seal import SealManager
from holdfast.storage.keyring import split_link
from holdfast.storage.keys import CLEAR_NAMES_END
from holdfast.storage.transaction import Transaction

JOIN_PATH = "cluster/join/nodes/a"
"""A record that is local to each cluster."""


class _OwnPolicyKeyManager(KeyManager):
    """Prefers its cluster's `policy` to the stored one."""

    cluster: KeyedCluster

    async def _primary_policy(self) -> KeyPolicy:
        return self.cluster.policy or await super()._primary_policy()

    async def _secondary_policy(self) -> KeyPolicy:
        return self.cluster.policy or await super()._secondary_policy()


class KeyedCluster(ReplicatingCluster):
    """A cluster of the one node "a"."""

    raft: RaftNode
    seal: SealManager
    keys: KeyManager
    shares: tuple[str, ...]
    policy: KeyPolicy | None = None

    async def start(self, node_id: str, **options: object) -> RaftNode:
        self.raft = await super().start(node_id, **options)
        runtime = self.runtime(node_id)
        self.seal = SealManager(self.raft, runtime=runtime, cluster_name=self.name)
        await self.seal.load()
        self.keys = keys = _OwnPolicyKeyManager(self.raft, self.seal, runtime=runtime)
        keys.cluster = self
        self._loop = LeaderLoop("keys", self.keys.step, runtime=runtime, on_failure=self.failed.append)
        self._loop.start()
        return self.raft

    async def _stop_keys(self) -> None:
        await self._loop.stop()
        await self.seal.close()

    async def kill(self, node_id: str) -> None:
        await self._stop_keys()
        await super().kill(node_id)

    async def stop(self) -> None:
        await self._stop_keys()
        await super().stop()

    async def found(self) -> None:
        """Start, initialize and unseal."""
        await self.start_all()
        await self.leader()
        made, _ = await self.seal.initialize(shares=1, threshold=1, bootstrap=bootstrap)
        self.shares = made.texts
        await self.unseal()
        await self.put(JOIN_PATH, self.name.encode())

    async def unseal(self) -> None:
        for share in self.shares:
            await self.seal.unseal(share)

    async def restart(self) -> None:
        """Lose all memory, start again and unseal."""
        await self.kill("a")
        await self.start("a")
        await self.leader()
        await self.unseal()

    async def follow(self, primary: KeyedCluster, mode: Mode = Mode.DR) -> None:
        """Become a secondary, with the primary's keys, and wait for the first copy."""
        await follow(self, primary, mode)
        await self.seal.refresh()
        await self.catch_up(primary)

    def key_adoption(self, primary: KeyedCluster, mode: Mode) -> Any:
        return partial(
            key_adoption_batch,
            self.raft,
            self.seal,
            keyring=primary.shared_keyring,
            shared_key=primary.seal.with_root_key(primary.seal.barrier.keyring.shared_key),
            exported_keys=primary.seal.with_root_key(
                lambda key: primary.seal.barrier.keyring.export_keys(key, os.urandom)
            ),
            mode=mode,
            random_bytes=self.runtime("a").random_bytes,
        )

    async def catch_up(self, primary: KeyedCluster) -> None:
        """Wait until this cluster has a complete state with everything that the primary has now."""
        revision, standing = primary.raft.state.last_revision, primary.parts["a"].state_tracker.current
        assert standing is not None

        def caught_up() -> bool:
            bookmark = self.parts["a"].receiver.current
            if bookmark is None or not (bookmark.whole and bookmark.digest):
                return False
            return bookmark.epoch == standing.epoch.id and bookmark.revision >= revision

        await until(caught_up, f"{self.name} catches up with {primary.name}")

    async def promote(self, mode: Mode = Mode.DR, *, force: bool = False) -> None:
        await (await self.leading()).transitions.promote(mode, force=force)

    @property
    def shared_keyring(self) -> bytes:
        """The wrapped keyring, as all clusters have it."""
        record = self.raft.state.get(KEYRING_KEY)
        assert record is not None
        return split_link(record.value)[1]

    @property
    def terms(self) -> tuple[int, ...]:
        return self.seal.barrier.keyring.terms

    @property
    def retains_keyrings(self) -> bool:
        return bool(self.raft.state.keys(MARKER_KEY))

    async def put(self, path: str, value: bytes) -> None:
        """Write a record in this cluster's own log."""
        await self.seal.refresh()
        transaction = Transaction(self.raft, self.seal.barrier)
        transaction.put(path, value)
        await self._commit(transaction)

    async def get(self, path: str) -> bytes | None:
        return await Transaction(self.raft, self.seal.barrier).get(path)

    async def set_policy(self, **settings: object) -> None:
        """Change the key policy of this cluster alone, as is possible at feature level 1."""
        self.policy = msgspec.structs.replace(self.policy or KeyPolicy(), **settings)

    async def _commit(self, transaction: Transaction) -> None:
        assert isinstance(await self.raft.propose(transaction.batch(), timeout_s=10), Applied)

    async def rotate(self) -> None:
        await rotation.rotate(self.raft, self.seal, random_bytes=self.runtime("a").random_bytes, now_ms=0)

    async def rotate_root_key(self) -> None:
        """Run the whole ceremony. The cluster has no unseal provider and no other node."""

        async def no_wraps(_root_key: bytes) -> Renewal:
            return Renewal((), ())

        async def no_members() -> list[UnsealResult]:
            return []

        runtime = self.runtime("a")
        root = RootRotation(
            self.raft,
            self.seal,
            renew_wraps=no_wraps,
            unseal_members=no_members,
            check_secondaries=lambda: check_dr_secondaries_current(self.parts["a"], runtime.monotonic()),
            runtime=runtime,
        )
        rekey = Rekey(self.raft, self.seal, runtime=runtime, root_rotation=root)
        began = await rekey.init(shares=1, threshold=1, verify=False, recipients=None, rotate_root_key=True)
        made = await rekey.submit_share(began.nonce, self.shares[0])
        assert isinstance(made, NewShares)
        assert (await rekey.verify(made.verification_nonce, made.texts[0])).complete
        self.shares = made.texts

    async def hears_from_secondaries(self) -> None:
        """Wait until every secondary, and each secondary of those, has reported its public key."""

        def heard() -> bool:
            standing = self.parts["a"].state_tracker.current
            assert standing is not None
            return all(site.public_key for one in standing.secondaries for site in (one.site, *one.downstream))

        await until(heard, f"{self.name} knows the public keys")

    async def drop_old_terms(self) -> None:
        """Rotate, and wait until the key manager has dropped every earlier term."""
        await self.set_policy(keep_terms=1)
        await self.rotate()
        await until(lambda: len(self.terms) == 1, f"{self.name} drops its old terms")

    async def decrypt_everything(self) -> None:
        """Raises Corruption unless every record decrypts."""
        await self.seal.refresh()
        for key, stored in self.raft.state.stored_after(CLEAR_NAMES_END):
            self.seal.barrier.decrypt(key, stored[8:])
