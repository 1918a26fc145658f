"""Connects the join paths to a node, and decides which members may receive the root key."""

from collections.abc import Callable

from cryptography import x509

from holdfast.cluster.raft.consensus import Conflicted, Consensus, Member
from holdfast.cluster.runtime import Runtime
from holdfast.common.file_copies import FileCopies, copy_files
from holdfast.proto.errors import Conflict
from holdfast.server.config import NodeConfig, list_tls_files
from holdfast.server.join import join_token
from holdfast.server.join.ca import JoinEnvironment
from holdfast.server.join.engine import join_mounts
from holdfast.server.join.records import NODES, PREFIX, StoredNode, decode, encode
from holdfast.storage.barrier import Barrier
from holdfast.storage.inconsistency import checked
from holdfast.storage.transaction import Transaction

ATTEMPTS_MAX = 16
ADMITTED_TIMEOUT_S = 10.0


class Joining:
    """One node's join service.

    barrier: returns the unsealed barrier, or raises Sealed.
    """

    def __init__(
        self,
        config: NodeConfig,
        *,
        consensus: Consensus,
        barrier: Callable[[], Barrier],
        runtime: Runtime,
    ) -> None:
        self._consensus = consensus
        self._runtime = runtime
        self._barrier = barrier
        self._config = config
        self._environment = JoinEnvironment(
            cluster_name=config.cluster_name,
            cluster_ca=b"",
            api_ca=None,
            members=self._members,
            api_uses_tls=not config.api.tls_disable,
        )
        self._load_authorities(FileCopies(list_tls_files(config)))
        self.mounts = join_mounts(self._environment)

    def reload_certificates(self) -> None:
        """Read the CAs that joining nodes are given. Raises OSError."""
        self._load_authorities(copy_files(*list_tls_files(self._config)))

    def _load_authorities(self, files: FileCopies) -> None:
        tls = self._config.api.tls
        self._environment.api_ca = join_token.issuer(files.read(tls.cert_file), files.read(tls.ca_file))
        self._environment.cluster_ca = files.read(self._config.cluster.tls.ca_file)

    def api_ca(self) -> x509.Certificate | None:
        """Return the CA that signed the API certificate, or None if it is not in the bundle."""
        return self._environment.api_ca

    def _members(self) -> list[Member]:
        return [peer.member for peer in self._consensus.status().peers]

    def bootstrap(self, txn: Transaction) -> None:
        """Record the founding members as trusted with the root key."""
        for member in self._members():
            txn.put(_path(member.node_id), self._trusted())

    async def trusts(self, node_id: str) -> bool:
        """Return whether a member may receive the root key.

        This requires an encrypted record, which a member without the keys could delete but cannot forge.
        """
        txn = Transaction(self._consensus, self._barrier())
        return await checked(txn, _shares_keys(txn, node_id), self._runtime.on_inconsistent)

    async def admitted(self, node_id: str) -> None:
        """On the leader, trust a manually added member with the root key, unless it already has a record.

        Raises the errors of `propose`. The node is then already a member, and adding it again retries this step.
        """
        for _ in range(ATTEMPTS_MAX):
            txn = Transaction(self._consensus, self._barrier())
            if await txn.get(_path(node_id)) is not None:
                return
            txn.put(_path(node_id), self._trusted())
            outcome = await self._consensus.propose(txn.batch(), timeout_s=ADMITTED_TIMEOUT_S)
            if not isinstance(outcome, Conflicted):
                return
        raise Conflict(
            "the node is a member, but its record was changed concurrently: add the node again, so that it is trusted"
        )

    def _trusted(self) -> bytes:
        now = self._runtime.now()
        return encode(StoredNode(joined=now, share_keys=True))


async def _shares_keys(txn: Transaction, node_id: str) -> bool:
    stored = await txn.get(_path(node_id))
    return stored is not None and decode(stored, StoredNode).share_keys


def _path(node_id: str) -> str:
    return f"{PREFIX}/{NODES}/{node_id}"
