"""Everything that clients have received, and whether it works."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from support.virtual.ledger_sim.access import Access
from support.virtual.ledger_sim.objects import Accounts
from support.virtual.replication_sim.database import PLUGIN, Database
from support.virtual.replication_sim.environment import Trace, Violation
from support.virtual.replication_sim.world import BaseWorld, NotApplicable
from support.virtual.simulated_sites import Site

from holdfast.auth.approle import ApproleMethod
from holdfast.auth.userpass import UserpassMethod
from holdfast.core.plugin.side_effects import Deadline, LoginRejected
from holdfast.engines.database import DatabaseEngine
from holdfast.engines.database.driver import Target
from holdfast.engines.database.drivers import Connections
from holdfast.engines.kv import KvEngine
from holdfast.engines.pki import PkiEngine
from holdfast.engines.ssh import SshEngine
from holdfast.engines.transform import TransformEngine
from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument, NotFound

REJECTIONS = (AlreadyExists, FailedPrecondition, InvalidArgument, NotFound)


@dataclass(eq=False, kw_only=True)
class Entry:
    """One output."""

    kind: str
    path: str
    """The object that produced it, as the commands list it."""
    use: Callable[[Site, str], Awaitable[bool]]
    """Uses it at a cluster, with the object of this name."""
    key: str = ""
    """Tells keys with one name apart."""
    version: int = 0
    material: str = ""
    """Tells versions with one number apart."""
    is_retired: bool = False

    def __str__(self) -> str:
        return f"the {self.kind} from {self.path}" + (f", version {self.version}," if self.version else "")

    async def works(self, site: Site, name: str = "") -> bool:
        try:
            return await self.use(site, name or self.path.rpartition("/")[2])
        except REJECTIONS:
            return False


class CheckingDatabase(Database):
    """A database that checks the password of each login."""

    async def run(self, target: Target, texts: Sequence[str], until: Deadline) -> None:
        await asyncio.sleep(0.01)
        if self.passwords.get(target.username) not in target.passwords:
            raise LoginRejected(FailedPrecondition("wrong password"))
        await super().run(target, texts, until)


class World(BaseWorld):
    """Two clusters, a database and the ledger."""

    def __init__(self, seed: int, folder: Path, trace: Trace) -> None:
        super().__init__(seed, folder, trace, ("london", "paris"))
        self.database = CheckingDatabase(self._check_database_change)
        self.entries: list[Entry] = []
        self.retired: set[str] = set()
        """The keys and the material that anyone has retired, in any history."""
        passwords: dict[str, str] = {}
        self.accounts = {cluster.name: Accounts(passwords) for cluster in self.clusters}
        """The database of KV's rotators."""
        self.access = Access(self, seed)
        database = partial(DatabaseEngine, Connections({PLUGIN: self.database}))
        for cluster in self.clusters:
            cluster.engines = (
                partial(KvEngine, self.accounts[cluster.name]),
                TransitEngine,
                TransformEngine,
                PkiEngine,
                database,
                SshEngine,
                UserpassMethod,
                ApproleMethod,
            )

    def add(self, entry: Entry) -> Entry:
        self.trace.add(f"  {entry} is received")
        self.counts[f"{entry.kind}s"] += 1
        self.entries.append(entry)
        return entry

    def should_work(self, entry: Entry) -> bool:
        return not entry.is_retired and self.retired.isdisjoint((entry.key, entry.material))

    async def working(self, site: Site, path: str = "") -> list[Entry]:
        return [entry for entry in self.entries if path in ("", entry.path) and await entry.works(site)]

    async def choose(self, site: Site, kind: str) -> Entry:
        """Return a working entry. Raises NotApplicable."""
        candidates = [entry for entry in self.entries if entry.kind == kind and await entry.works(site)]
        if not candidates:
            raise NotApplicable
        return self.rng.choice(candidates)

    @asynccontextmanager
    async def retiring_versions(self, site: Site, path: str) -> AsyncIterator[None]:
        """Count the versions as retired that stop working during an operator's request."""
        before = await self.working(site, path)
        yield
        self.retired.update([entry.material for entry in before if not await entry.works(site)])

    async def check(self, site: Site, told: Collection[str] = ()) -> None:
        """An entry works exactly if nobody retired it, unless a command has listed its path or its mount."""
        for entry in self.entries:
            is_told = entry.path in told or f"{entry.path.partition('/')[0]}/" in told
            if not is_told and await entry.works(site) != self.should_work(entry):
                if self.should_work(entry):
                    raise Violation(f"lost: {entry} does not work, and nobody retired it")
                raise Violation(f"revived: {entry} works, although it was retired")
