"""An in-process node with a real file audit device, for tests of audit search and access analysis."""

import contextlib
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Any

import msgspec
from support.node.core_node import CoreNode

from holdfast.audit_devices.file import FileDevice
from holdfast.cluster.runtime import Runtime
from holdfast.core.audit.devices import AuditDevices
from holdfast.core.audit.engine import audit_mounts
from holdfast.core.audit_search.cluster import ClusterSearch, Peers
from holdfast.core.audit_search.lost_logs import Serving
from holdfast.core.audit_search.messages import Result, ScanJob
from holdfast.core.audit_search.node import NodeSearch, Scan
from holdfast.core.audit_search.scanner import scan
from holdfast.core.mounts.router import SystemMount
from holdfast.core.plugin import Engine
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.proto.errors import HoldfastError
from holdfast.storage.transaction import Transaction


async def scan_inline(job: ScanJob) -> Result:
    """Scan without starting a process. The result is encoded and decoded, as a process's is."""
    return msgspec.msgpack.decode(msgspec.msgpack.encode(scan(job)), type=Result)


class AuditedNode(CoreNode):
    """A node whose clock advances by a second after each request, so that entries have distinct times."""

    def __init__(self, scanner: Scan, peers: Peers | None, system: Sequence[SystemMount] = (), **settings: Any) -> None:
        types = {"file": FileDevice()}
        self.devices = AuditDevices(types, node_id="node-1", runtime=Runtime(wall_clock=lambda: self.time))
        self.local_search = NodeSearch("node-1", types, self._begin, scanner, drain=self.devices.drain)
        self.serving = Serving(history="first", nodes=frozenset({"node-1"}))
        search = ClusterSearch(self.local_search, peers, lambda: self.serving)
        mounts = (*audit_mounts(self.devices), *system)
        super().__init__(audit=self.devices, audit_search=search, system=mounts, **settings)

    def _begin(self) -> Transaction:
        return Transaction(self.consensus, self.open_barrier())

    @property
    def now(self) -> str:
        """The current time in the audit log's format."""
        return rfc3339(self.runtime.now())

    async def ask(self, operation: str, path: str, data: dict[str, Any] | None = None, **more: Any) -> Any:
        try:
            return await super().ask(operation, path, data, **more)
        finally:
            self.time += 1

    async def attempt(self, operation: str, path: str, data: dict[str, Any] | None = None, **more: Any) -> None:
        """Send a request that may fail."""
        with contextlib.suppress(HoldfastError):
            await self.ask(operation, path, data, **more)

    async def search(self, *, namespace: str = "", **parameters: Any) -> dict[str, Any]:
        """Search the audit log with the root token."""
        return dict(await self.ask("update", "sys/audit-search", parameters, namespace=namespace))

    async def analyze(self, kind: str, *, namespace: str = "", **parameters: Any) -> dict[str, Any]:
        """Run an access analysis with the root token."""
        return dict(await self.ask("update", f"sys/access-analysis/{kind}", parameters, namespace=namespace))

    async def write_policy(self, name: str, text: str, namespace: str = "") -> None:
        """Store a policy."""
        await self.ask("update", f"sys/policies/acl/{name}", {"policy": text}, namespace=namespace)

    async def create_token(self, *policies: str, namespace: str = "", **parameters: Any) -> dict[str, Any]:
        """Create a token with some policies, and return the `auth` object."""
        return await self.auth("auth/token/create", {"policies": list(policies), **parameters}, namespace=namespace)


@contextlib.asynccontextmanager
async def audited_node(
    folder: Path | None,
    *,
    scanner: Scan = scan_inline,
    peers: Peers | None = None,
    methods: Sequence[Engine] = (),
    system: Sequence[SystemMount] = (),
    **options: str,
) -> AsyncIterator[AuditedNode]:
    """Start a node whose file device, with these options, writes `audit.log` in a folder. None enables no device."""
    node = await AuditedNode(scanner, peers, system, methods=methods).bootstrap()
    try:
        if folder is not None:
            await node.ask("update", "sys/audit/file", {"options": {"file_path": f"{folder}/audit.log", **options}})
        yield node
    finally:
        await node.devices.close()


def rule(path: str, *capabilities: str, more: str = "") -> str:
    """Return a policy rule on one line."""
    listed = ", ".join(f'"{capability}"' for capability in capabilities)
    return f'path "{path}" {{ capabilities = [{listed}] {more} }}\n'
