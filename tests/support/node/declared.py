"""Lists every operation that a core declares, and generates invalid input for it.

Values contain SECRET, and names and paths contain NAME. Errors, logs and reprs may show neither. The audit log has
paths and parameter names in plaintext, so it may show only NAME.
"""

import itertools
import re
import reprlib
import zlib
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from support.node.core_node import CoreNode
from support.node.kv import SavedSnapshots
from support.pytest_plugins.examples import examples

from holdfast.audit_devices.file import FileDevice
from holdfast.cluster.runtime import Runtime
from holdfast.core.audit import AuditBroker
from holdfast.core.audit.devices import AuditDevices
from holdfast.core.audit.engine import audit_mounts
from holdfast.core.mounts.router import MountedEngine
from holdfast.core.mounts.scope import ROOT, Scope
from holdfast.core.mounts.table import Mount, MountTable, mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import Base64, Field, Operation, OperationSpec, PathSpec
from holdfast.core.plugin.conformance.leasing import LeaseEngine
from holdfast.core.plugin.fields import Object, Text
from holdfast.core.sys.catalog import catalog_mounts
from holdfast.engines.database import DatabaseEngine
from holdfast.engines.kv.sys_paths import kv_mounts
from holdfast.engines.ssh import SshEngine
from holdfast.engines.totp import TotpEngine
from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import InvalidArgument
from holdfast.server.join.ca import JoinEnvironment
from holdfast.server.join.engine import join_mounts
from holdfast.server.plugins import load

SECRET = "zeppelin"
NAME = "gondola"

NAMESPACES = ("", "team")

_TIME = "2026-01-01T00:00:00Z"

_CAPTURE = re.compile(r"\{[a-z_]+(\.\.\.)?\}")


class Recorder:
    """An audit device that records its lines."""

    name = "recorder"

    def __init__(self) -> None:
        self.lines: list[bytes] = []

    async def record(self, entry: bytes) -> None:
        self.lines.append(entry)


@dataclass(frozen=True)
class Declared:
    """An operation of a mounted engine. path: matches its pattern. everywhere: whether it exists in every namespace."""

    namespace: str
    path: str
    operation: Operation
    spec: OperationSpec
    path_spec: PathSpec
    everywhere: bool

    def share(self, values: Iterable[Any]) -> Iterator[Any]:
        """Select the inputs to try in this namespace, so that each is tried in one namespace.

        A Hypothesis profile of 100 examples covers all of them. A smaller profile covers a proportional subset, which
        differs for each operation.
        """
        first, step = (NAMESPACES.index(self.namespace), len(NAMESPACES)) if self.everywhere else (0, 1)
        parts = 100 // examples(100)
        part = zlib.crc32(f"{self.operation} {self.path}".encode()) % parts
        return itertools.islice(values, first + part * step, None, parts * step)

    def __str__(self) -> str:
        return f"{self.operation} {self.path} in {self.namespace or 'the root'}"


async def product(recorder: Recorder) -> CoreNode:
    """A core with every engine, method and system path that a node has, mounted in two namespaces."""
    devices = AuditDevices(
        {"file": FileDevice()}, node_id="node-1", runtime=Runtime(wall_clock=datetime(2026, 1, 1, tzinfo=UTC).timestamp)
    )
    place = JoinEnvironment(cluster_name="test", cluster_ca=b"", api_ca=None, members=tuple)
    node = await CoreNode(
        engines=[LeaseEngine(), TransitEngine(), TotpEngine(), SshEngine(), DatabaseEngine()],
        audit=AuditBroker([recorder]),
        system=[
            *audit_mounts(devices),
            *catalog_mounts(load(())),
            *join_mounts(place),
            *kv_mounts(SavedSnapshots(), lambda *_: None),
        ],
    ).bootstrap()
    await node.ask("update", "sys/namespaces/team")
    for namespace in NAMESPACES:
        for path, data in (
            ("mounts/plain", {"type": "kv", "options": {"version": "1"}}),
            ("mounts/versioned", {"type": "kv", "options": {"version": "2"}}),
            ("mounts/leasing", {}),
            ("mounts/transit", {}),
            ("mounts/totp", {}),
            ("mounts/ssh", {}),
            ("mounts/database", {}),
            ("auth/userpass", {}),
            ("auth/approle", {}),
        ):
            await node.ask("update", f"sys/{path}", data, namespace=namespace)
    return node


async def _scope_and_table(node: CoreNode, namespace: str) -> tuple[Scope, MountTable]:
    txn = node.core._committer.transaction()
    scope = (await stored_namespaces(txn)).scope(f"{namespace}/") if namespace else ROOT
    assert scope is not None
    return scope, await mount_table(txn, scope)


async def table(node: CoreNode, namespace: str) -> dict[str, Mount]:
    """The entries of a namespace's mount table, by path."""
    return dict((await _scope_and_table(node, namespace))[1].mounts)


async def mounted(node: CoreNode, namespace: str) -> list[MountedEngine]:
    """Every mount of a namespace."""
    scope, mounts = await _scope_and_table(node, namespace)
    return list(node.core._admission.router.mounted(mounts, scope))


async def declared(node: CoreNode) -> list[Declared]:
    """Every operation of every mount."""
    found = {
        namespace: {
            ((mount.path + _CAPTURE.sub("x", spec.pattern)).rstrip("/"), operation): (one, spec)
            for mount in await mounted(node, namespace)
            for spec in mount.specs
            for operation, one in spec.operations.items()
        }
        for namespace in NAMESPACES
    }
    return [
        Declared(
            namespace, path, operation, *specs, everywhere=all((path, operation) in there for there in found.values())
        )
        for namespace, here in found.items()
        for (path, operation), specs in here.items()
    ]


def fitting(fields: Mapping[str, Field]) -> dict[str, Any]:
    """Return valid values for the required parameters."""
    return {name: _taken(field, name) for name, field in fields.items() if field.required}


def _taken(field: Field, name: str) -> Any:
    members = getattr(field, "members", None)
    inner = () if members is None else (fitting(members), [fitting(members)])
    for value in (
        *getattr(field, "choices", ()),
        *inner,
        "x",
        1,
        "10.0.0.0/8",
        "eA==",
        "0" * 64,
        {"x": "x"},
        ["x"],
        _TIME,
    ):
        try:
            field.read(value, name)
        except InvalidArgument:
            continue
        return value
    raise AssertionError(f"nothing fits the required member {name}")


def malformed(field: Field) -> Iterator[Any]:
    """Generate values that violate the types, bounds or lengths of a parameter's schema."""
    schema = field.schema()
    if not schema:
        return
    types = {schema["type"]} if isinstance(schema["type"], str) else set(schema["type"])
    if "object" not in types:
        yield {NAME: SECRET}
        yield {NAME: {NAME: [SECRET]}}
    if "array" not in types:
        yield [SECRET]
    if types <= {"integer", "boolean"} or "examples" in schema or isinstance(field, Base64) or "enum" in schema:
        yield f"{SECRET}!"  # without the "!" it would be valid base64
        yield f"{SECRET}\x00\x1b[2J"
    if "string" not in types:
        yield f"{SECRET}\ufffe"
    if "array" in types:
        if "object" not in types and schema.get("items", {}).get("additionalProperties") is not True:
            yield [{NAME: SECRET}]
        yield [[SECRET]]
    if types == {"integer"}:
        yield schema.get("minimum", -(2**63 - 1)) - 1
        yield schema.get("maximum", 2**63 - 1) + 1
        yield 1.5
        yield f"{10**4000}{SECRET}"
    if not types & {"boolean", "string"}:  # a boolean is converted to a string
        yield True
    if isinstance(field, Text):
        yield SECRET + "x" * field.bytes_max
    if isinstance(field, Object) and field.members is not None:
        yield {NAME: SECRET}
        for name, member in field.members.items():
            yield from ({name: value} for value in malformed(member))
    elif "object" in types and isinstance(schema.get("additionalProperties"), dict):
        yield {NAME: {NAME: SECRET}}
        yield {NAME: None, "other": [SECRET]}


def unfit() -> Iterator[tuple[str, Any]]:
    """Generate values that cannot be stored as JSON, each with the reason."""
    deep: Any = SECRET
    for _ in range(300):
        deep = [deep]
    yield "deep nesting", deep
    yield "not a number", [SECRET, float("nan")]
    yield "infinity", [SECRET, float("-inf")]
    yield "a huge integer", [SECRET, 10**5000]
    yield "a lone surrogate", f"{SECRET}\ud800"
    yield "bytes", SECRET.encode()
    yield "a name that is a number", {NAME: SECRET, 5: SECRET}
    yield "too long a text", SECRET * 200_000


def shown(value: Any) -> str:
    """Format a value for a failure message."""
    return reprlib.repr(value)


def odd(field: Field, name: str) -> Iterator[Any]:
    """Generate unusual values that a parameter's schema accepts."""
    schema = field.schema()
    bounds = [schema["minimum"], schema.get("maximum", 2**63 - 1)] if "minimum" in schema else []
    for value in (*_ODD, *bounds, getattr(field, "maximum", None)):
        try:
            if value is not None:
                field.read(value, name)
                yield value
        except InvalidArgument:
            continue


_ODD: tuple[Any, ...] = (
    "",
    SECRET,
    f"{SECRET}\x00\x1b[2J\n",
    f"/{SECRET}//../",
    f"{SECRET},*,{SECRET}/*",
    f'path "{NAME}" {{ capabilities = ["{SECRET}"] }}',
    f"{{{{{SECRET}}}}}",
    f"hfs.{SECRET}.{SECRET}",
    f"hfb.{SECRET}",
    f"\U0001f512{SECRET}\u202e",
    f"{NAME}={SECRET}",
    SECRET + "x" * 900,
    0,
    -1,
    2**63 - 1,
    2**70,
    1e308,
    "1e308",
    "0x10",
    True,
    [],
    [SECRET, "", f"{SECRET}/\x00"],
    [{NAME: SECRET}],
    [{"digest": SECRET, "mac": SECRET}],
    {},
    {"": SECRET},
    {NAME: SECRET},
    {f"{NAME}\x00": {NAME: [SECRET]}},
    {NAME: None},
    {f"{NAME}/{n}": SECRET for n in range(100)},
)
