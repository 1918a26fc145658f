"""An in-memory node with `sys/kv`, whose snapshots are real files that are read as a node reads them."""

import json
import tempfile
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Self

from support.inputs.snapshot_files import file_of, metadata_of
from support.node.core_node import CoreNode, RecordingAuditDevice

from holdfast.cluster.snapshot.restore import Head
from holdfast.core.audit import AuditBroker
from holdfast.engines.kv.confinement import CheckReplication
from holdfast.engines.kv.sys_paths import kv_mounts
from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import NotFound
from holdfast.server.snapshots.indexed_file import IndexedFile
from holdfast.server.snapshots.loaded import LoadedFile, OpenSnapshot
from holdfast.storage.feature_level import NEWEST_LEVEL, FeatureLevel, with_level
from holdfast.storage.keyring import Keyring

ALL = '"create", "read", "update", "patch", "delete", "list"'


def rule(path: str, capabilities: str = ALL, more: str = "") -> str:
    """Return one rule of a policy."""
    return f'path "{path}" {{ capabilities = [{capabilities}]\n{more} }}\n'


def list_rule(path: str, template: str = "{{ .path }}{{ .key }}", capabilities: str = '"list"') -> str:
    """Return a rule with a list filter."""
    return rule(path, capabilities, template and f"list_scan_response_keys_filter_path = {json.dumps(template)}")


class SavedSnapshots:
    """Implements `Snapshots`. loading: how many further calls of `open` find their snapshot still loading."""

    def __init__(self) -> None:
        self.saved: dict[str, tuple[datetime, Callable[[], OpenSnapshot]]] = {}
        self.loading = 0

    def save(
        self,
        node: CoreNode,
        records: list[tuple[bytes, bytes]],
        level: FeatureLevel = NEWEST_LEVEL,
        *,
        is_foreign: bool = False,
    ) -> str:
        """Save a node's sorted records as a scheduled snapshot, and return its name."""
        node.time += 1
        created = datetime.fromtimestamp(node.time, UTC)
        with tempfile.NamedTemporaryFile() as file:
            Path(file.name).write_bytes(file_of(records, per_block=7))
            head = Head(metadata_of(records, created=created.isoformat()), with_level(b"\x01", level), b"")
            loaded = LoadedFile(head, IndexedFile(Path(file.name)))
        keys, name = node.open_barrier().keyring.export_data_keys(), f"snapshot-{len(self.saved) + 1}"
        self.saved[name] = (
            created,
            lambda: OpenSnapshot(loaded, Keyring.from_data_keys(keys), node.runtime, is_foreign=is_foreign),
        )
        return name

    async def around(self, at: datetime) -> tuple[str, str]:
        before = [name for name, (created, _) in self.saved.items() if created <= at]
        after = [name for name in self.saved if name not in before]
        return before[-1] if before else "", after[0] if after else ""

    async def open(self, name: str) -> OpenSnapshot | None:
        if name not in self.saved:
            raise NotFound("there is no such snapshot")
        self.loading -= 1
        return None if self.loading >= 0 else self.saved[name][1]()


class KvNode(CoreNode):
    """Has the KV version 2 mounts secret/ and other/, the version 1 mount plain/, and transit/.

    Every request advances the clock by a second.
    """

    def __init__(self, check_replication: CheckReplication = lambda *_: None, **options: Any) -> None:
        self.snapshots = SavedSnapshots()
        self.audit = RecordingAuditDevice()
        super().__init__(
            engines=[TransitEngine(), *options.pop("engines", ())],
            audit=AuditBroker([self.audit]),
            system=kv_mounts(self.snapshots, check_replication),
            **options,
        )
        self._policies = 0

    async def bootstrap(self) -> Self:
        await super().bootstrap()
        await self.write("sys/mounts/other", {"type": "kv", "options": {"version": "2"}})
        await self.write("sys/mounts/plain", {"type": "kv", "options": {"version": "1"}})
        await self.write("sys/mounts/transit")
        return self

    async def ask(self, operation: str, path: str, data: dict[str, Any] | None = None, **more: Any) -> Any:
        self.time += 1
        return await super().ask(operation, path, data, **more)

    async def write(self, path: str, data: dict[str, Any] | None = None, **more: Any) -> Any:
        return await self.ask("update", path, data, **more)

    async def put(self, path: str, *values: str, **more: Any) -> None:
        """Write a version of a secret in a version 2 mount for each value."""
        mount, _, name = path.partition("/")
        for value in values:
            await self.write(f"{mount}/data/{name}", {"data": {"v": value}}, **more)

    async def value(self, path: str, version: int = 0, **more: Any) -> str | None:
        """Return what `put` wrote, or None if the version is deleted."""
        mount, _, name = path.partition("/")
        data = (await self.ask("read", f"{mount}/data/{name}", {"version": version}, **more))["data"]
        return None if data is None else str(data["v"])

    async def names(self, mount: str) -> list[str]:
        """Return the sorted paths of all secrets in a version 2 mount."""
        return sorted((await self.ask("list", f"{mount}/metadata", {"recursive": True, "filtered": True}))["keys"])

    async def create_token(self, *rules: str, **more: Any) -> str:
        """Return a token that has only these rules."""
        self._policies += 1
        name = f"policy-{self._policies}"
        await self.write(f"sys/policies/acl/{name}", {"policy": "".join(rules)}, **more)
        return await self.token_by("auth/token/create", {"policies": [name], "no_default_policy": True}, **more)

    async def pages(self, verb: str, data: dict[str, Any], **more: Any) -> list[dict[str, Any]]:
        """Send a request to sys/kv/<verb> until it is complete, and return the results of all pages."""
        results, after = [], ""
        for _ in range(1000):
            page = await self.write(f"sys/kv/{verb}", {**data, "after": after}, **more)
            results += page["results"]
            if not (after := page["next"]):
                return results
        raise AssertionError("the pages never end")

    def now(self) -> str:
        """Return a time after all requests so far and before the next."""
        return datetime.fromtimestamp(self.time + 0.5, UTC).isoformat()

    def snapshot(self, level: FeatureLevel = NEWEST_LEVEL, *, without: bytes = b"", is_foreign: bool = False) -> str:
        """Save a scheduled snapshot, and return its name. without: the key of a record to leave out."""
        records = sorted((key, record.value) for key, record in self.consensus.records.items() if key != without)
        return self.snapshots.save(self, records, level, is_foreign=is_foreign)
