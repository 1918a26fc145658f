"""The calls of KvService: versioned secrets."""

from collections.abc import Iterable, Mapping, Sequence
from datetime import timedelta
from typing import Any, cast

from google.protobuf.duration_pb2 import Duration

from holdfast.client.calls.call import Call, check_unsigned, decode_object, encode_object, moment, text
from holdfast.client.results import KeyPage, KvAuthor, KvEvent, KvEventKind, KvMetadata, KvSecret, KvVersion
from holdfast.client.retry import Effect
from holdfast.client.transport.grpc_errors import LocalError
from holdfast.proto import errors
from holdfast.proto.v1 import kv_pb2 as pb

BATCH_SIZE_MAX = 100
"""The maximum number of secrets in one BatchGet."""

_SERVICE = "/holdfast.v1.KvService/"


def put(mount: str, path: str, data: Mapping[str, Any], cas: int | None) -> Call[KvVersion]:
    """Build the call that writes a new version."""
    request = pb.PutRequest(
        **_changed_location(mount, path), data=encode_object(data), cas=check_unsigned(cas, name="cas")
    )
    return Call(_SERVICE + "Put", request, pb.PutResponse, _written, Effect.WRITE)


def patch(mount: str, path: str, data: Mapping[str, Any], cas: int | None) -> Call[KvVersion]:
    """Build the call that applies a JSON merge patch to the current version."""
    request = pb.PatchRequest(
        **_changed_location(mount, path), data=encode_object(data), cas=check_unsigned(cas, name="cas")
    )
    return Call(_SERVICE + "Patch", request, pb.PatchResponse, _written, Effect.WRITE)


def get(mount: str, path: str, version: int, *, stale: bool) -> Call[KvSecret]:
    """Build the call that reads a version; 0 means the current one."""
    request = pb.GetRequest(**_location(mount, path), version=check_unsigned(version, name="version") or 0)
    return Call(_SERVICE + "Get", request, pb.GetResponse, _secret, Effect.READ, stale=stale)


def get_together(calls: Sequence[Call[KvSecret]]) -> Call[list[KvSecret | errors.HoldfastError]]:
    """Combine up to BATCH_SIZE_MAX `get` calls into one BatchGet."""
    request = pb.BatchGetRequest(requests=[cast("pb.GetRequest", call.request) for call in calls])
    return Call(_SERVICE + "BatchGet", request, pb.BatchGetResponse, _results, Effect.READ, stale=calls[0].stale)


def _reject_string[T](items: Iterable[T], name: str) -> Iterable[T]:
    """Return `items`. Raises LocalError for a single string, which would be iterated by character."""
    if isinstance(items, str):
        raise LocalError(f"{name} must be a list, not a single string.", field=name)
    return items


def get_many(
    mount: str, paths: Iterable[str | tuple[str, int]], *, stale: bool
) -> list[Call[list[KvSecret | errors.HoldfastError]]]:
    """Build as many BatchGet calls as `paths` needs."""
    requests = []
    for item in _reject_string(paths, "paths"):
        path, version = (item, 0) if isinstance(item, str) else item
        requests.append(pb.GetRequest(**_location(mount, path), version=check_unsigned(version, name="version") or 0))
    return [
        Call(
            _SERVICE + "BatchGet",
            pb.BatchGetRequest(requests=requests[start : start + BATCH_SIZE_MAX]),
            pb.BatchGetResponse,
            _results,
            Effect.READ,
            stale=stale,
        )
        for start in range(0, len(requests), BATCH_SIZE_MAX)
    ]


def list_page(
    mount: str,
    path: str,
    page_size: int,
    page_token: str,
    *,
    stale: bool,
    recursive: bool = False,
    filtered: bool = False,
) -> Call[KeyPage]:
    """Build the call that lists one page of keys."""
    request = pb.ListRequest(
        **_location(mount, path),
        page_size=check_unsigned(page_size, name="page_size", bits=32) or 0,
        page_token=page_token,
        recursive=recursive,
        filtered=filtered,
    )
    return Call(_SERVICE + "List", request, pb.ListResponse, _page, Effect.READ, stale=stale)


def delete(mount: str, path: str, versions: Sequence[int]) -> Call[None]:
    """Build the call that soft-deletes versions, by default the current one."""
    request = pb.DeleteRequest(**_changed_location(mount, path), versions=_versions(versions))
    return Call(_SERVICE + "Delete", request, pb.DeleteResponse, _nothing, Effect.WRITE)


def undelete(mount: str, path: str, versions: Sequence[int]) -> Call[None]:
    """Build the call that restores soft-deleted versions."""
    request = pb.UndeleteRequest(**_changed_location(mount, path), versions=_required_versions(versions))
    return Call(_SERVICE + "Undelete", request, pb.UndeleteResponse, _nothing, Effect.WRITE)


def destroy(mount: str, path: str, versions: Sequence[int]) -> Call[None]:
    """Build the call that permanently destroys versions."""
    request = pb.DestroyRequest(**_changed_location(mount, path), versions=_required_versions(versions))
    return Call(_SERVICE + "Destroy", request, pb.DestroyResponse, _nothing, Effect.WRITE)


def read_metadata(mount: str, path: str, *, stale: bool) -> Call[KvMetadata]:
    """Build the call that reads a secret's metadata."""
    request = pb.ReadMetadataRequest(**_location(mount, path))
    return Call(_SERVICE + "ReadMetadata", request, pb.ReadMetadataResponse, _metadata, Effect.READ, stale=stale)


def write_metadata(
    mount: str,
    path: str,
    *,
    max_versions: int | None,
    cas_required: bool | None,
    delete_version_after: timedelta | None,
    custom_metadata: Mapping[str, str] | None,
) -> Call[None]:
    """Build the call that updates the metadata that is not None. `custom_metadata` replaces the whole map."""
    after: Duration | None = None
    if delete_version_after is not None:
        if delete_version_after < timedelta(0):
            raise LocalError("delete_version_after must not be negative.", field="delete_version_after")
        after = Duration()
        after.FromTimedelta(delete_version_after)
    request = pb.WriteMetadataRequest(
        **_changed_location(mount, path),
        max_versions=check_unsigned(max_versions, name="max_versions", bits=32),
        cas_required=cas_required,
        delete_version_after=after,
        custom_metadata={
            text(key, name="custom_metadata"): text(value, name="custom_metadata")
            for key, value in (custom_metadata or {}).items()
        },
        set_custom_metadata=custom_metadata is not None,
    )
    return Call(_SERVICE + "WriteMetadata", request, pb.WriteMetadataResponse, _nothing, Effect.WRITE)


def delete_metadata(mount: str, path: str) -> Call[None]:
    """Build the call that deletes a secret with all its versions."""
    request = pb.DeleteMetadataRequest(**_changed_location(mount, path))
    return Call(_SERVICE + "DeleteMetadata", request, pb.DeleteMetadataResponse, _nothing, Effect.WRITE)


def watch(mount: str, paths: Iterable[str], folders: Iterable[str], since: int, heartbeat_s: float) -> Call[KvEvent]:
    """Build the streaming call that reports changes."""
    if not 1 <= heartbeat_s <= 60:
        raise LocalError("heartbeat_s must be from 1 to 60 seconds.", field="heartbeat_s")
    heartbeat = Duration()
    heartbeat.FromMilliseconds(int(heartbeat_s * 1000))
    request = pb.WatchRequest(
        mount=_location(mount, "")["mount"],
        paths=[text(path, name="paths").strip("/") for path in _reject_string(paths, "paths")],
        folders=[text(folder, name="folders").strip("/") for folder in _reject_string(folders, "folders")],
        since_revision=check_unsigned(since, name="since") or 0,
        heartbeat=heartbeat,
    )
    if not request.paths and not request.folders:
        raise LocalError("at least one path or folder to watch is required.", field="paths")
    return Call(_SERVICE + "Watch", request, pb.WatchResponse, _event, Effect.READ)


def _event(response: pb.WatchResponse) -> KvEvent:
    name = response.WhichOneof("event")
    if name == "change":
        change = response.change
        return KvEvent(_CHANGES.get(change.kind, KvEventKind.METADATA), response.revision, change.path, change.version)
    known = name is not None and name != "resynchronize"
    return KvEvent(KvEventKind(name) if known else KvEventKind.RESYNCHRONIZE, response.revision)


_CHANGES = {
    pb.WatchResponse.CHANGE_KIND_WRITTEN: KvEventKind.WRITTEN,
    pb.WatchResponse.CHANGE_KIND_DELETED: KvEventKind.DELETED,
    pb.WatchResponse.CHANGE_KIND_DESTROYED: KvEventKind.DESTROYED,
    pb.WatchResponse.CHANGE_KIND_METADATA: KvEventKind.METADATA,
}


def _location(mount: str, path: str) -> dict[str, str]:
    return {"mount": text(mount, name="mount").strip("/"), "path": text(path, name="path").strip("/")}


def _changed_location(mount: str, path: str) -> dict[str, str]:
    """Like `_location`, but `f"app/{name}"` with an empty name does not select the secret `app`."""
    if text(path, name="path").endswith("/"):
        raise LocalError("the path ends in a slash. Add the secret's name, or remove the slash.", field="path")
    return _location(mount, path)


def _versions(versions: Sequence[int]) -> list[int]:
    checked = [check_unsigned(version, name="versions") for version in versions]
    if 0 in checked or None in checked:
        raise LocalError("version numbers start at 1.", field="versions")
    return [version for version in checked if version]


def _required_versions(versions: Sequence[int]) -> list[int]:
    if not versions:
        raise LocalError("at least one version is required.", field="versions")
    return _versions(versions)


def _version(message: pb.VersionMetadata) -> KvVersion:
    return KvVersion(
        message.version,
        moment(message, "created_time"),
        moment(message, "deletion_time"),
        message.destroyed,
        _author(message.created_by),
        _author(message.deleted_by),
    )


def _author(message: pb.KvAuthor) -> KvAuthor | None:
    if not message.ByteSize():
        return None
    return KvAuthor(message.actor, message.operation, message.entity_id, message.client_id)


def _written(response: pb.PutResponse | pb.PatchResponse) -> KvVersion:
    return _version(response.metadata)


def _secret(response: pb.GetResponse) -> KvSecret:
    metadata = response.metadata
    return KvSecret(
        metadata.version,
        moment(metadata, "created_time"),
        moment(metadata, "deletion_time"),
        metadata.destroyed,
        dict(response.custom_metadata),
        decode_object(response.data),
    )


def _results(response: pb.BatchGetResponse) -> list[KvSecret | errors.HoldfastError]:
    return [
        errors.from_wire(result.error.reason, result.error.message)
        if result.WhichOneof("result") == "error"
        else _secret(result.secret)
        for result in response.results
    ]


def _page(response: pb.ListResponse) -> KeyPage:
    return KeyPage(tuple(response.keys), response.next_page_token)


def _metadata(response: pb.ReadMetadataResponse) -> KvMetadata:
    return KvMetadata(
        current_version=response.current_version,
        oldest_version=response.oldest_version,
        created_time=moment(response, "created_time"),
        updated_time=moment(response, "updated_time"),
        max_versions=response.max_versions,
        cas_required=response.cas_required,
        delete_version_after=response.delete_version_after.ToTimedelta(),
        custom_metadata=dict(response.custom_metadata),
        versions=tuple(_version(version) for version in response.versions),
        last_updated_by=_author(response.last_updated_by),
        readable_names=dict(response.readable_names),
    )


def _nothing(_response: object) -> None:
    return None
