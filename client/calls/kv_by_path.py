"""The calls of KvService as calls of LogicalService, which alone can be wrapped or wait for approval."""

from collections.abc import Mapping
from typing import Any, cast

from holdfast.client.calls import logical
from holdfast.client.calls.call import Call, encode_object
from holdfast.client.durations import parse_duration
from holdfast.client.logical_response import LogicalResponse
from holdfast.common import json_codec

_SERVICE = "/holdfast.v1.KvService/"
_NOT_OPTIONS = ("mount", "path", "data", "page_size", "page_token")
_VERSION_FIELDS = ("version", "created_time", "deletion_time", "destroyed", "created_by", "deleted_by")


def by_path(call: Call[Any]) -> Call[LogicalResponse] | None:
    """Return the equivalent call of LogicalService, or None if there is none."""
    sent: Any = call.request

    def at(route: str) -> str:
        return f"{sent.mount}/{route}/{sent.path}".rstrip("/")

    match call.method.removeprefix(_SERVICE):
        case "Put":
            return logical.write(at("data"), _write_parameters(sent))
        case "Patch":
            return logical.patch(at("data"), _write_parameters(sent))
        case "Get":
            return logical.read(at("data"), _options(sent), stale=False)
        case "List":
            return logical.list_(at("metadata"), _options(sent), stale=False)
        case "Delete" if not sent.versions:
            return logical.delete(at("data"), None)
        case "Delete" | "Undelete" | "Destroy" as method:
            return logical.write(at(method.lower()), {"versions": list(sent.versions)})
        case "ReadMetadata":
            return logical.read(at("metadata"), None, stale=False)
        case "WriteMetadata":
            return logical.write(at("metadata"), _metadata_settings(sent))
        case "DeleteMetadata":
            return logical.delete(at("metadata"), None)
    return None


def result_of[T](call: Call[T], response: LogicalResponse) -> T:
    """Convert the response to a call that was sent by path, or was one of LogicalService, to that call's result."""
    if not call.method.startswith(_SERVICE):
        return cast("T", response)
    from google.protobuf.json_format import ParseDict

    data = response.data or {}
    message: Any = call.response()
    fields: Mapping[str, Any] = data
    match call.method.removeprefix(_SERVICE):
        case "Put" | "Patch":
            fields = {"metadata": _version(data)}
        case "Get":
            metadata = data["metadata"]
            fields = {"metadata": _version(metadata), "custom_metadata": metadata.get("custom_metadata")}
            message.data = b"" if data.get("data") is None else encode_object(data["data"])
        case "ReadMetadata":
            after = parse_duration(data["delete_version_after"], field="delete_version_after")
            versions = [_version({**one, "version": int(number)}) for number, one in data["versions"].items()]
            versions.sort(key=lambda one: one["version"])
            fields = {**data, "versions": versions, "delete_version_after": f"{int(after.total_seconds())}s"}
    return call.convert(ParseDict(dict(fields), message, ignore_unknown_fields=True))


def _version(fields: Mapping[str, Any]) -> dict[str, Any]:
    return {name: fields[name] for name in _VERSION_FIELDS if fields.get(name)}


def _options(sent: Any) -> dict[str, Any]:
    """Return the options that a request sets. The paths have the same names for them."""
    return {field.name: value for field, value in sent.ListFields() if field.name not in _NOT_OPTIONS}


def _write_parameters(sent: Any) -> dict[str, Any]:
    options = _options(sent)
    return {"data": json_codec.loads(sent.data), **({"options": options} if options else {})}


def _metadata_settings(sent: Any) -> dict[str, Any]:
    settings = {name: getattr(sent, name) for name in ("max_versions", "cas_required") if sent.HasField(name)}
    if sent.HasField("delete_version_after"):
        settings["delete_version_after"] = f"{sent.delete_version_after.ToSeconds()}s"
    if sent.set_custom_metadata:
        settings["custom_metadata"] = dict(sent.custom_metadata)
    return settings
