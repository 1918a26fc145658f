"""The event that announces a request that waits for approval. It names the target, and nothing that was submitted."""

from datetime import datetime, timedelta

from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Mount, find_mount_table
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.policy.approvals import decode_pending_request
from holdfast.core.watch.events import APPROVAL_REQUEST, Event
from holdfast.core.wrapping.store import Wrapped
from holdfast.proto.errors import NotFound
from holdfast.storage.decoding import decode_record
from holdfast.storage.transaction import Transaction


async def describe_request(txn: Transaction, scope: Scope, record: bytes, event_id: str, now: datetime) -> list[Event]:
    """Return the event for the record of a new wrapping token, if it holds a pending request. Raises BadRecord."""
    wrapped = decode_record(record, Wrapped, "a wrapped response's record")
    if not wrapped.waiting:
        return []
    mount_path, mount = await _find_mount(txn, scope, wrapped.path)
    is_kv = mount is not None and mount.type == "kv"
    event = Event(
        id=event_id,
        time=now,
        type=APPROVAL_REQUEST,
        namespace=scope.path,
        engine="" if mount is None else mount.type,
        mount_path=mount_path,
        mount_accessor="" if mount is None else mount.accessor,
        mount_version=("1" if mount.options.get("version") == "1" else "2") if mount is not None and is_kv else "",
        path=wrapped.path,
        data_path="",
        details={
            "request_operation": decode_pending_request(wrapped.waiting).operation.value,
            "expire_time": rfc3339(wrapped.created + timedelta(seconds=wrapped.ttl_s)),
        },
    )
    return [event]


async def _find_mount(txn: Transaction, scope: Scope, path: str) -> tuple[str, Mount | None]:
    table = await find_mount_table(txn, scope)
    try:
        return ("", None) if table is None else table.lookup(path.split("/"))[:2]
    except NotFound:  # a path of the core
        return "", None
