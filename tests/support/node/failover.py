"""A failover between two in-process cores, with the unsent changes that it leaves."""

import secrets
from typing import Any

from support.node.core_node import CoreNode

from holdfast.auth.approle import ApproleMethod
from holdfast.auth.aws.engine import AwsMethod
from holdfast.auth.azure.engine import AzureMethod
from holdfast.auth.gcp.engine import GcpMethod
from holdfast.auth.ldap import LdapMethod
from holdfast.auth.userpass import UserpassMethod
from holdfast.cluster.raft.consensus import Applied
from holdfast.cluster.replication.deletions import Deletion
from holdfast.cluster.replication.epochs import Fork
from holdfast.cluster.replication.unsent import UnsentPart
from holdfast.core.recovery.restore.records import Declarations
from holdfast.core.recovery.unsent.service import UnsentChanges
from holdfast.engines.kv import KvEngine
from holdfast.engines.pki import PkiEngine
from holdfast.engines.ssh import SshEngine
from holdfast.engines.totp import TotpEngine
from holdfast.engines.transform import TransformEngine
from holdfast.engines.transit import TransitEngine
from holdfast.server.replication.gaps import find_gaps
from holdfast.storage.batch import Batch, Put
from holdfast.storage.keyring import Keyring
from holdfast.storage.transaction import Transaction

ROOT_KEY = bytes(32)


def create_engines() -> list[Any]:
    return [TransitEngine(), PkiEngine(), TransformEngine(), SshEngine(), TotpEngine()]


def create_methods() -> list[Any]:
    return [AwsMethod(), AzureMethod(), GcpMethod(), LdapMethod()]


class Failover:
    """An old primary, `london`, and the cluster that `promote` creates from its state, `paris`."""

    def __init__(self, london: CoreNode, *engines: Any, **options: Any) -> None:
        self.london = london
        self.knows_endings = True
        """False for changes that 0.9.0 retained."""
        self.keyring = london.barrier.keyring.wrap(ROOT_KEY)
        self.paris = CoreNode(
            keyring=Keyring.unwrap(self.keyring, ROOT_KEY),
            engines=[*create_engines(), *engines],
            methods=create_methods(),
            **options,
        )

    @classmethod
    async def start(cls, *engines: Any, **options: Any) -> Failover:
        london = CoreNode(engines=[*create_engines(), *engines], methods=create_methods(), **options)
        return cls(await london.bootstrap(), *engines, **options)

    async def promote(self, *, without: tuple[bytes, ...] = ()) -> None:
        """Every record of paris gets a later revision, as after the re-encryption that follows a promotion."""
        london, paris = self.london, self.paris
        after = paris.consensus.applied_index = london.consensus.applied_index
        self.before = set(london.consensus.records)
        self.proposed_before = len(london.consensus.proposed)
        for key, record in london.consensus.records.items():
            if not key.startswith(without):
                await self.commit(Batch(puts=(Put(key, record.value),)))
        self.gaps = await find_gaps(paris.consensus, paris.barrier)
        now_ms = int(london.time + 1) * 1000
        self.fork = Fork("paris", after, self.gaps.prefixes if without else (), now_ms, now_ms)
        paris.token, paris.time, london.time = london.token, london.time + 20, london.time + 10

    async def commit(self, batch: Batch) -> bool:
        return isinstance(await self.paris.consensus.propose(batch, timeout_s=1), Applied)

    def parts(self) -> list[UnsentPart]:
        """One part for each record, so that related records are never in the same part."""
        records, fork = self.london.consensus.records, self.fork
        parts = [
            UnsentPart("london", 0, self.keyring, ((key, record.revision.to_bytes(8, "big") + record.value),), (), fork)
            for key, record in records.items()
            if record.revision > fork.after or key.startswith(fork.gaps)
        ]
        deleted = set(self.before)
        if self.knows_endings:
            batches = self.london.consensus.proposed[self.proposed_before :]
            deleted.update(key for batch in batches for key in batch.deletes)
        deletions = tuple(Deletion(key, fork.after + 1) for key in deleted - records.keys())
        created = tuple(records.keys() - self.before)
        return [*parts, UnsentPart("london", 0, self.keyring, (), deletions, fork, created=created)]

    @property
    def unsent(self) -> UnsentChanges:
        return UnsentChanges(
            parts=self.parts,
            open_keyring=lambda stored: Keyring.unwrap(stored, ROOT_KEY),
            begin=lambda: Transaction(self.paris.consensus, self.paris.barrier),
            commit=self.commit,
            now=self.paris.runtime.now,
            random_bytes=secrets.token_bytes,
            plugins=Declarations(
                {engine.type: engine for engine in (KvEngine(), *self.paris.engines)},
                {method.type: method for method in (ApproleMethod(), UserpassMethod(), *create_methods())},
            ),
        )

    async def listed(self) -> dict[str, str]:
        return {one["path"]: f"{one['action']} {one['status']}" for one in (await self.unsent.list_changes()).changes}
