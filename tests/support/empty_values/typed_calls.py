"""Gives each string, bytes and repeated field of gRPC's typed requests each empty and blank value.

The fields come from the descriptors. A call may read, change and start only what its well-formed request does.
"""

import contextlib
import importlib
import json
import pkgutil
from collections.abc import Iterator, Mapping
from typing import Any

import grpc
from google.protobuf import message_factory
from google.protobuf.descriptor import Descriptor, FieldDescriptor, MethodDescriptor
from google.protobuf.json_format import MessageToDict
from support.empty_values.areas.common import generate_pgp_key
from support.empty_values.scenarios import Step, delete, mount, read, write
from support.empty_values.servers import Node
from support.vault.openapi import Json

from holdfast.proto import v1

_TIMEOUT_S = 60
_NO_VERDICT = (grpc.StatusCode.INTERNAL, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.RESOURCE_EXHAUSTED)
_MOUNTS = ("secret", "kv-v2")
_SECRETS = [(name, path) for name in _MOUNTS for path in ("other", "team/app")]
"""The well-formed requests are about the last one."""
_CEREMONIES = {
    "RekeyInit": ("sys/rekey/init", "pgp_fingerprints"),
    "GenerateRootInit": ("sys/generate-root/attempt", "pgp_fingerprint"),
}
_TEXTS = ("", " ", ",")


def list_methods() -> dict[str, MethodDescriptor]:
    """Return the methods whose request has a field that can be empty."""
    names = [module.name for module in pkgutil.iter_modules(v1.__path__) if module.name.endswith("_pb2")]
    files = [importlib.import_module(f"{v1.__name__}.{name}").DESCRIPTOR for name in names]
    return {
        f"{service.name}.{method.name}": method
        for file in files
        if file.package == "holdfast.v1"
        for service in file.services_by_name.values()
        for method in service.methods
        if any(vary(method.input_type, {}))
    }


def vary(message: Descriptor, fields: Json) -> Iterator[tuple[str, Json]]:
    """Yield a description and the fields of each variation of a message."""
    for field in message.fields:
        for value in _empty_values(field):
            yield f"{field.name}={value!r}", fields | {field.name: value}
        if field.message_type and field.message_type.file.package == "holdfast.v1" and not _is_map(field):
            inner = fields.get(field.name, [{}])[0] if field.is_repeated else fields.get(field.name, {})
            for text, changed in vary(field.message_type, inner):
                yield f"{field.name}.{text}", fields | {field.name: [changed] if field.is_repeated else changed}


def _is_map(field: FieldDescriptor) -> bool:
    return bool(field.message_type and field.message_type.GetOptions().map_entry)


def _empty_values(field: FieldDescriptor) -> list[Any]:
    if _is_map(field):
        return [{}, {"": ""}]
    values: list[Any] = {field.TYPE_STRING: list(_TEXTS), field.TYPE_BYTES: [b"", b" ", b"{}"]}.get(field.type, [])
    if not field.is_repeated:
        return values
    return [[], *([value] for value in values or [{} if field.message_type else 0])]


def list_well_formed() -> Mapping[str, Json]:
    """Return a request for each method that the test calls."""
    secret = {"mount": "kv-v2", "path": "team/app"}
    written = {**secret, "data": b'{"a": "new"}', "cas": 2}
    key = generate_pgp_key()
    return {
        **{f"KvService.{name}": written for name in ("Put", "Patch")},
        **{f"KvService.{name}": secret for name in ("Get", "ReadMetadata", "DeleteMetadata")},
        **{f"KvService.{name}": {**secret, "versions": [1]} for name in ("Delete", "Undelete", "Destroy")},
        "KvService.BatchGet": {"requests": [secret]},
        "KvService.List": {"mount": "kv-v2", "path": "team"},
        "KvService.WriteMetadata": {**secret, "custom_metadata": {"a": "b"}, "set_custom_metadata": True},
        "KvService.Watch": {"mount": "kv-v2", "paths": ["team/app"], "folders": ["team"]},
        "KeysService.RekeyInit": {"secret_shares": 1, "secret_threshold": 1, "pgp_keys": [key]},
        "KeysService.GenerateRootInit": {"pgp_key": key},
    }


class TypedCalls:
    """Calls a node's methods. Each call finds the same secrets."""

    def __init__(self, node: Node) -> None:
        self._node = node

    @contextlib.contextmanager
    def mounted(self) -> Iterator[None]:
        self._node.require(mount("kv-v2"))
        try:
            yield
        finally:
            self._node.require(delete("sys/mounts/kv-v2"))

    def find_wider(self, method: MethodDescriptor, fields: Json) -> Iterator[tuple[str, set[str]]]:
        """Yield each variation that has further effects, with those."""
        find_effects = self._on_secrets if method.containing_service.name == "KvService" else self._on_ceremonies
        well_formed = find_effects(method, fields)
        assert well_formed, f"the well-formed request of {method.name} has no effect"
        for text, changed in vary(method.input_type, fields):
            if wider := find_effects(method, changed) - well_formed:
                yield text, wider

    def _call(self, method: MethodDescriptor, fields: Json) -> Json:
        """Return the response, or a watch's first change. It is empty if the call fails."""
        request, response = map(message_factory.GetMessageClass, (method.input_type, method.output_type))
        connect = self._node.channel.unary_stream if method.server_streaming else self._node.channel.unary_unary
        call = connect(
            f"/{method.containing_service.full_name}/{method.name}", request.SerializeToString, response.FromString
        )
        try:
            reply = call(request(**fields), _TIMEOUT_S, [("x-holdfast-token", self._node.endpoint.root_token)])
            return self._first_change(reply) if method.server_streaming else MessageToDict(reply)
        except grpc.RpcError as error:
            if error.code() in _NO_VERDICT:
                raise
            return {}

    def _first_change(self, events: Any) -> Json:
        next(events)
        for name, path in _SECRETS:
            self._node.require(write(f"{name}/data/{path}", data={"a": "watched"}))
        change = next(event.change for event in events if event.HasField("change"))
        events.cancel()
        return {"keys": [change.path]}

    def _on_secrets(self, method: MethodDescriptor, fields: Json) -> set[str]:
        for name, path in _SECRETS:
            self._node.require(delete(f"{name}/metadata/{path}"))
            for _ in range(2):
                self._node.require(write(f"{name}/data/{path}", data={"a": f"{name}/{path}"}))
            self._node.require(write(f"{name}/metadata/{path}", custom_metadata={"secret": f"{name}/{path}"}))
            if method.name == "Undelete":
                self._node.require(write(f"{name}/delete/{path}", versions=[1, 2]))
        before = self._describe_secrets()
        response = self._call(method, fields)
        effects = {f"lists {key}" for key in response.get("keys", ())}
        effects |= {f"reads {name}/{path}" for name, path in _SECRETS if f'"{name}/{path}"' in json.dumps(response)}
        after = before if method.server_streaming else self._describe_secrets()
        return effects | {
            f"changes {part}" for part in before.keys() | after.keys() if before.get(part) != after.get(part)
        }

    def _describe_secrets(self) -> Json:
        parts = {}
        for name, path in _SECRETS:
            metadata = self._node.send(read(f"{name}/metadata/{path}")).body.get("data") or {}
            parts[f"the metadata of {name}/{path}"] = metadata.get("custom_metadata")
            parts |= {f"version {number} of {name}/{path}": one for number, one in metadata.get("versions", {}).items()}
        return parts

    def _on_ceremonies(self, method: MethodDescriptor, fields: Json) -> set[str]:
        path, fingerprints = _CEREMONIES[method.name]
        if not self._call(method, fields):
            return set()
        status = self._node.require(read(path))
        self._node.require(Step(path, {"nonce": status["nonce"]}, method="DELETE"))
        return {f"starts {path}, {'encrypted' if status[fingerprints] else 'not encrypted'}"}
