"""What a watch's authorization depends on. It stays valid for as long as none of this changes."""

from typing import Protocol

from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Mount, mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.pipeline.role import ClusterRole
from holdfast.core.policy.conditions import Window
from holdfast.proto.errors import HoldfastError
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import Precondition
from holdfast.storage.redacted import Redacted
from holdfast.storage.transaction import Transaction


class Transactions(Protocol):
    """Begins transactions that use the read caches."""

    def transaction(self) -> Transaction: ...


class NodeState(Protocol):
    """What a watch needs of the request path's `Intake`."""

    consensus: Consensus
    runtime: Runtime

    def gate(self) -> Barrier: ...

    def check_leader(self) -> None: ...

    def role(self) -> ClusterRole: ...

    @property
    def committer(self) -> Transactions: ...


class TableEntries(Redacted, frozen=True, kw_only=True):
    """The entries that an authorization uses in the namespace table and the mount tables, each of which is one record.

    No other entry can take over the watched path, because nothing can be created at or below a mount's path.
    """

    keys: tuple[bytes, ...]
    """The physical keys of the tables."""
    scope: Scope
    mount_path: str
    mount: Mount | None
    token_scope: Scope
    auth_mounts: tuple[str, ...]
    """The UUIDs of the auth methods that issued the token and its ancestors."""

    async def are_unchanged(self, txn: Transaction) -> bool:
        """Return whether the tables still have these entries, and the namespace is not locked."""
        namespaces = await stored_namespaces(txn)
        if namespaces.locate(self.scope.path, f"{self.mount_path}*").scope != self.scope:
            return False
        if namespaces.locked(self.scope.path) or namespaces.scope(self.token_scope.path) != self.token_scope:
            return False
        if (await mount_table(txn, self.scope)).mounts.get(self.mount_path) != self.mount:
            return False
        return (await mount_table(txn, self.token_scope)).auth_uuids.issuperset(self.auth_mounts)


class Inputs(Redacted, frozen=True, kw_only=True):
    """The inputs of an authorization, except the object itself. Most paths of a watch have equal inputs."""

    intake: NodeState
    """Provides the clock and the state from which the authorization was decided."""
    records: dict[bytes, int]
    """The revision of each record, by physical key; 0 if it does not exist. With a transit key, also the tables."""
    tables: TableEntries
    expires_s: float
    """The Unix time at which the token expires, or break-glass access ends."""
    windows: tuple[Window, ...]
    """The open `allowed_times` of the rules that match the path, or that of its key."""
    keyring: Precondition | None
    """For a batch token, the keyring that decrypted it."""

    def have_expired(self) -> bool:
        """Return whether an input has changed that is not a record: the time, the loaded keyring, or whether a
        secondary serves requests."""
        runtime = self.intake.runtime
        if self.expires_s <= runtime.wall_clock():
            return True
        if self.windows and not all(window.holds(runtime.now()) for window in self.windows):
            return True
        try:
            if (check_serving := self.intake.role().check_serving) is not None:
                check_serving()
            self.intake.check_leader()
            return self.keyring is not None and self.keyring != self.intake.gate().fence
        except HoldfastError:
            return True  # the next authorization reports it

    async def match_tables(self) -> bool:
        """Return whether the table entries are unchanged. All watches share the parsed tables."""
        try:
            return await self.tables.are_unchanged(self.intake.committer.transaction())
        except HoldfastError:
            return False  # the next authorization reports it

    async def match_records(self) -> bool:
        """Return whether the other records are unchanged."""
        for key, revision in self.records.items():
            record = await self.intake.consensus.get(key)
            if revision != (0 if record is None else record.revision):
                return False
        return True
