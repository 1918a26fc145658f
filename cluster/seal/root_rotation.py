"""Replacing the root key, so that the keys a revoked secondary knew protect nothing that is written later.

It is the last step of a rekey (`rekey.py`): one batch stores the seal of the new shares, the providers' wraps, and a
keyring with a new data key under a new wrapping key (`storage/key_wrapping.py`). The new root key is never stored under
the old one. The other nodes therefore seal themselves when they apply the batch, and the leader hands the key over.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import closing, suppress

import structlog

from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.replication.records import REPLICATION_STATE_KEY, ReplicationState, decode
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal import retained_keyrings
from holdfast.cluster.seal.key_sender import UnsealResult
from holdfast.cluster.seal.providers import records
from holdfast.cluster.seal.providers.wraps import Renewal, require_renewable
from holdfast.cluster.seal.records import KEYRING_KEY, PUBLIC_KEY
from holdfast.cluster.seal.seal import SealManager
from holdfast.proto.errors import Corruption, FailedPrecondition
from holdfast.storage.batch import Batch, Precondition, Put
from holdfast.storage.key_wrapping import public_key
from holdfast.storage.keyring import Keyring

_log = structlog.stdlib.get_logger(__name__)


class RootRotation:
    """Rotates the root key on the leader.

    renew_wraps: encrypts the new root key with every auto-unseal provider.
    unseal_members: sends the root key to the other nodes.
    check_secondaries: raises FailedPrecondition if the recorded secondaries may include a revoked one.
    """

    def __init__(
        self,
        consensus: Consensus,
        seal: SealManager,
        *,
        renew_wraps: Callable[[bytes], Awaitable[Renewal]],
        unseal_members: Callable[[], Awaitable[Sequence[UnsealResult]]],
        check_secondaries: Callable[[], None],
        runtime: Runtime,
    ) -> None:
        self._consensus = consensus
        self._seal = seal
        self._renew_wraps = renew_wraps
        self._unseal_members = unseal_members
        self._check_secondaries = check_secondaries
        self._runtime = runtime
        self._not_rewrapped = 0  # the retained keyrings that the latest `prepare` left under an old wrapping key

    async def check(self) -> None:
        """Raise FailedPrecondition if the root key cannot be rotated now."""
        await self._recipients()
        if (providers := await self._consensus.get(records.PROVIDERS_KEY)) is not None:
            require_renewable(records.decode(providers.value))

    async def prepare(self, new_root_key: bytes) -> Batch:
        """Return the batch that rotates the root key, to be committed with the seal configuration for `new_root_key`.

        This node is given the new key in advance, so unlike the other nodes it stays unsealed when it applies the
        batch. Raise FailedPrecondition if `check` fails or an auto-unseal provider does not respond.
        """
        renewal = await self._renew_wraps(new_root_key)
        recipients, unchanged = await self._recipients()
        retained = await retained_keyrings.load(self._consensus, retained_keyrings.RetainedKeyrings())
        await self._seal.refresh()
        # No await from here on: the fence, the keyring and the root key belong together.
        barrier, random_bytes = self._seal.barrier, self._runtime.random_bytes
        assert barrier.fence is not None, "the keyring of an unsealed node is stored"
        keyring = barrier.keyring.rotated(random_bytes, now_ms=self._runtime.now_ms(), revoke_batch_tokens=True)
        try:
            wrapped = self._seal.with_root_key(
                lambda root_key: keyring.rewrap(root_key, new_root_key, recipients, random_bytes)
            )
        finally:
            keyring.close()
        rewrapped = self._rewrap_retained(retained.wrapped, wrapped, new_root_key)
        self._not_rewrapped = len(retained.wrapped.keys() - {put.key for put in rewrapped})
        self._seal.expect_root_key(new_root_key)
        return Batch(
            puts=(Put(KEYRING_KEY, wrapped), Put(PUBLIC_KEY, public_key(new_root_key)), *renewal.puts, *rewrapped),
            preconditions=(barrier.fence, unchanged, *renewal.preconditions),
        )

    async def finish(self) -> tuple[str, ...]:
        """Unseal the other nodes, once the batch is committed. Returns the ids of those that stay sealed."""
        if self._not_rewrapped:
            _log.warning(
                "keyrings_not_rewrapped",
                keyrings=self._not_rewrapped,
                message="some retained keyrings stay under an old wrapping key, so a cluster that joins later may be"
                " unable to read the snapshots that are saved now: save a new snapshot after the leader logs"
                " keyrings_retired",
            )
        sealed = tuple(result.node_id for result in await self._unseal_members() if not result.unsealed)
        _log.warning("root_key_rotated", sealed_nodes=sealed)
        return sealed

    def _rewrap_retained(self, retained: Mapping[bytes, bytes], wrapped: bytes, new_root_key: bytes) -> list[Put]:
        """Return the writes that move the retained keyrings under the wrapping key of the new keyring, `wrapped`.

        A cluster that joins later may have no other wrapping key, and still receive their records from a snapshot.
        Keyrings beyond the first page stay as they are, so that the batch never becomes too large to commit.
        """
        puts: list[Put] = []
        size = 0
        with closing(Keyring.unwrap(wrapped, new_root_key)) as current:
            for key, stored in retained.items():
                with suppress(Corruption), closing(self._seal.open_keyring(stored, ())) as earlier:
                    if current.succeeds(earlier):
                        puts.append(Put(key, current.wrap_earlier(earlier, new_root_key, self._runtime.random_bytes)))
                        size += len(puts[-1].value)
                if size >= retained_keyrings.PAGE_BYTES:
                    break
        return [retained_keyrings.MARKER, *puts] if puts else []

    async def _recipients(self) -> tuple[list[bytes], Precondition]:
        """Return the public keys of all secondaries, and the precondition that there are no others."""
        record = await self._consensus.get(REPLICATION_STATE_KEY)
        if record is None:
            return [], Precondition(REPLICATION_STATE_KEY, 0)
        replication_state = decode(record.value, ReplicationState)
        if replication_state.following is not None:
            raise FailedPrecondition("a secondary cannot rotate the root key: rotate it at the primary")
        self._check_secondaries()
        sites = [
            site for secondary in replication_state.secondaries for site in (secondary.site, *secondary.downstream)
        ]
        shared = {public_key(key) for key in self._seal.barrier.keyring.linked_keys}
        for site in sites:
            name = site.name or site.cluster_id
            if not site.public_key:
                raise FailedPrecondition(
                    f"the secondary {name} has not reported its public key, so it could not read the new keys: unseal"
                    " it and let it reach its primary, or revoke it"
                )
            if site.public_key in shared:
                raise FailedPrecondition(
                    f"the secondary {name} was the first primary, so every cluster knows its root key: promote it and"
                    " rotate the root key there, or revoke it"
                )
        return [site.public_key for site in sites], Precondition(REPLICATION_STATE_KEY, record.revision)
