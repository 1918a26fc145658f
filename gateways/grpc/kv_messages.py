"""Converts between the JSON of KV version 2 and the messages of holdfast.v1."""

import re
from collections.abc import Mapping, Sequence
from datetime import datetime
from functools import lru_cache
from typing import Any

from google.protobuf.duration_pb2 import Duration
from google.protobuf.timestamp_pb2 import Timestamp

from holdfast.common.json_codec import dumps
from holdfast.core.request import Operation, Request, StoredJson
from holdfast.core.watch import WATCHED_MAX, Changed, Established, Heartbeat, Message
from holdfast.engines.kv.engine import VERSIONED_SECRETS
from holdfast.engines.kv.watch_events import ChangeKind, SecretChange
from holdfast.gateways.common.call import Call, request_of
from holdfast.gateways.common.validation import check_folder, check_mount, check_path
from holdfast.proto.errors import HoldfastError, InvalidArgument
from holdfast.proto.v1 import kv_pb2 as pb

# Conversions between KvService.Watch and core's watches.

HEARTBEAT_S_MIN, HEARTBEAT_S_DEFAULT, HEARTBEAT_S_MAX = 1.0, 10.0, 60.0

_KINDS = {
    ChangeKind.WRITTEN: pb.WatchResponse.CHANGE_KIND_WRITTEN,
    ChangeKind.DELETED: pb.WatchResponse.CHANGE_KIND_DELETED,
    ChangeKind.DESTROYED: pb.WatchResponse.CHANGE_KIND_DESTROYED,
    ChangeKind.METADATA: pb.WatchResponse.CHANGE_KIND_METADATA,
}


def requests(message: pb.WatchRequest, call: Call) -> Sequence[Request]:
    """Return the read and list requests that the caller must be allowed to make in order to start a watch.

    Raises InvalidArgument if the watch has an invalid mount or path, or too few or too many paths and folders.
    """
    count = len(message.paths) + len(message.folders)
    if not 1 <= count <= WATCHED_MAX:
        raise InvalidArgument(f"a watch must have 1 to {WATCHED_MAX} paths and folders, not {count}", field="paths")
    mount = check_mount(message.mount)
    reads = [(Operation.READ, f"{mount}/data/{check_path(path)}") for path in message.paths]
    lists = [
        (Operation.LIST, f"{mount}/metadata/{check_folder(folder)}".removesuffix("/")) for folder in message.folders
    ]
    return [request_of(call, operation, path, needs=VERSIONED_SECRETS) for operation, path in [*reads, *lists]]


def heartbeat_s(message: pb.WatchRequest) -> float:
    """Return the requested heartbeat interval in seconds. Raises InvalidArgument."""
    if not message.HasField("heartbeat"):
        return HEARTBEAT_S_DEFAULT
    wanted = message.heartbeat.seconds + message.heartbeat.nanos / 1e9
    if not HEARTBEAT_S_MIN <= wanted <= HEARTBEAT_S_MAX:
        raise InvalidArgument(
            f"the heartbeat interval must be {HEARTBEAT_S_MIN:.0f} to {HEARTBEAT_S_MAX:.0f} seconds", field="heartbeat"
        )
    return wanted


def response(message: Message) -> pb.WatchResponse:
    """Convert a watch event to its message."""
    sent = pb.WatchResponse(revision=message.revision)
    if isinstance(message, Changed):
        change: SecretChange = message.what
        sent.change.path = change.path
        sent.change.kind = _KINDS[change.kind]
        sent.change.version = change.version
    elif isinstance(message, Heartbeat):
        sent.heartbeat.current_ms = message.current_ms
    elif isinstance(message, Established):
        sent.standing.SetInParent()
    else:
        sent.resynchronize.SetInParent()
    return sent


_RFC3339 = re.compile(r"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(\d{1,9}))?Z")
_GO_PART = re.compile(r"(\d+(?:\.\d+)?)(h|ms|m|us|µs|ns|s)")
_UNIT_NS = {
    "h": 3_600_000_000_000,
    "m": 60_000_000_000,
    "s": 1_000_000_000,
    "ms": 1_000_000,
    "us": 1000,
    "µs": 1000,
    "ns": 1,
}


def version_metadata(fields: Mapping[str, Any]) -> pb.VersionMetadata:
    """Convert the metadata of a version."""
    return pb.VersionMetadata(
        version=fields["version"],
        created_time=timestamp(fields["created_time"]),
        deletion_time=timestamp(fields.get("deletion_time", "")),
        destroyed=fields.get("destroyed", False),
        created_by=fields.get("created_by"),
        deleted_by=fields.get("deleted_by"),
    )


def secret(fields: Mapping[str, Any], derived: dict[Any, Any] | None = None) -> pb.GetResponse:
    """Convert a KV secret version to its gRPC message, without data if it is deleted or destroyed.

    derived: the cache of values computed from the response (`Response.derived`).
    """
    message = pb.GetResponse.FromString(_without_data(fields, derived))
    if (data := fields.get("data")) is not None:
        message.data = _text(data)
    return message


def encode_secret(fields: Mapping[str, Any], derived: dict[Any, Any] | None) -> bytes:
    """Return the encoding of `secret` for a version that has data, without building the message."""
    text = _text(fields["data"])
    return b"\n%b%b%b" % (_varint(len(text)), text, _without_data(fields, derived))


def secret_in_batch(fields: Mapping[str, Any], derived: dict[Any, Any] | None) -> Sequence[bytes]:
    """Return one result of a BatchGetResponse as encoded parts, which costs a fifth of building nested messages."""
    data = fields.get("data")
    rest = _without_data(fields, derived)
    text = b"" if data is None else _text(data)
    return _before(len(text), len(rest)), text, rest


def failure_in_batch(error: HoldfastError) -> bytes:
    """Return a failed result of a BatchGetResponse, encoded."""
    failure = pb.BatchGetResponse.Failure(reason=error.reason, message=error.message)
    return pb.BatchGetResponse(results=[pb.BatchGetResponse.Result(error=failure)]).SerializeToString()


def _text(data: Any) -> bytes:
    return data.text if isinstance(data, StoredJson) else dumps(data).encode()


def _without_data(fields: Mapping[str, Any], derived: dict[Any, Any] | None) -> bytes:
    """Return an encoded GetResponse without its first field, `data`."""
    cached: bytes | None = None if derived is None else derived.get(pb.GetResponse)
    if cached is None:
        message = pb.GetResponse(
            metadata=version_metadata(fields["metadata"]),
            custom_metadata=fields["metadata"].get("custom_metadata") or {},
        )
        cached = message.SerializeToString()
        if derived is not None:
            derived[pb.GetResponse] = cached
    return cached


@lru_cache(maxsize=1024)
def _before(data: int, rest: int) -> bytes:
    """Return the bytes that precede a secret's data in a BatchGetResponse: the tags and lengths of `results`, `secret`
    and `data`, each the first field of its message.

    data, rest: the sizes of the secret's data and of its other fields.
    """
    start = b"\n" + _varint(data) if data else b""
    for _ in range(2):
        start = b"\n" + _varint(len(start) + data + rest) + start
    return start


@lru_cache(maxsize=1024)
def _varint(number: int) -> bytes:
    return bytes((number,)) if number < 0x80 else bytes((number & 0x7F | 0x80,)) + _varint(number >> 7)


def metadata(fields: Mapping[str, Any]) -> pb.ReadMetadataResponse:
    """Convert the metadata of a secret and of all its versions."""
    numbered = sorted((int(number), version) for number, version in fields["versions"].items())
    return pb.ReadMetadataResponse(
        current_version=fields["current_version"],
        oldest_version=fields["oldest_version"],
        created_time=timestamp(fields["created_time"]),
        updated_time=timestamp(fields["updated_time"]),
        max_versions=fields["max_versions"],
        cas_required=fields["cas_required"],
        delete_version_after=duration(fields["delete_version_after"]),
        custom_metadata=fields.get("custom_metadata") or {},
        versions=[version_metadata({**version, "version": number}) for number, version in numbered],
        last_updated_by=fields.get("last_updated_by"),
        readable_names=fields.get("readable_names"),
    )


def metadata_fields(message: pb.WriteMetadataRequest) -> dict[str, Any]:
    """Return the parameters of a metadata write: only the fields that the message sets."""
    fields: dict[str, Any] = {}
    if message.HasField("max_versions"):
        fields["max_versions"] = message.max_versions
    if message.HasField("cas_required"):
        fields["cas_required"] = message.cas_required
    if message.HasField("delete_version_after"):
        fields["delete_version_after"] = f"{message.delete_version_after.seconds}s"
    if message.set_custom_metadata:
        fields["custom_metadata"] = dict(message.custom_metadata)
    return fields


def timestamp(text: str) -> Timestamp | None:
    """Parse an RFC 3339 time with up to nanoseconds; None for the empty string."""
    if not text:
        return None
    match = _RFC3339.fullmatch(text)
    if match is None:
        raise HoldfastError("an engine returned a time that is not RFC 3339 in UTC")
    seconds = int(datetime.fromisoformat(f"{match[1]}+00:00").timestamp())
    return Timestamp(seconds=seconds, nanos=int((match[2] or "").ljust(9, "0") or 0))


def duration(text: str) -> Duration:
    """Parse a Go duration, such as 0s, 3h25m19s or 1.5s."""
    parts = _GO_PART.findall(text)
    if not parts or "".join(number + unit for number, unit in parts) != text:
        raise HoldfastError("an engine returned a duration in an unknown format")
    total_ns = sum(round(float(number) * _UNIT_NS[unit]) for number, unit in parts)
    return Duration(seconds=total_ns // 1_000_000_000, nanos=total_ns % 1_000_000_000)
