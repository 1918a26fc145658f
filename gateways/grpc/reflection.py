"""gRPC server reflection, v1 and v1alpha.

grpcio-reflection provides the messages, but cannot look up methods and supports only v1alpha. The two versions differ
only in their package name.
"""
# ruff: noqa: N802 - method names are the protocol's

import contextlib
import math
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from typing import Any

from google.protobuf import descriptor_pb2
from google.protobuf.descriptor import FileDescriptor
from google.protobuf.descriptor_pool import Default, DescriptorPool
from google.rpc import code_pb2  # type: ignore[import-untyped]
from grpc_reflection.v1alpha import reflection_pb2 as pb

from holdfast.gateways.common.call import Call
from holdfast.gateways.grpc.rpc import Rpc, methods_of, streaming_rpc

_ALPHA = pb.DESCRIPTOR.services_by_name["ServerReflection"]


class Reflection:
    """The reflection service. services: the full names of all other services."""

    def __init__(self, services: Iterable[str]) -> None:
        self._pools = (Default(), _pool_of_v1())
        self._v1 = self._pools[1].FindServiceByName("grpc.reflection.v1.ServerReflection")
        self._services = sorted((*services, _ALPHA.full_name, self._v1.full_name))

    @property
    def methods(self) -> Mapping[str, Rpc]:
        """The methods of both versions, by path."""
        alpha = methods_of(_ALPHA, self)
        return {**alpha, **{path.replace(_ALPHA.full_name, self._v1.full_name): rpc for path, rpc in alpha.items()}}

    @streaming_rpc(lasts_s=math.inf)
    async def ServerReflectionInfo(
        self, messages: AsyncIterator[pb.ServerReflectionRequest], call: Call
    ) -> AsyncIterator[pb.ServerReflectionResponse]:
        async for message in messages:
            yield self._respond(message)

    def _respond(self, message: pb.ServerReflectionRequest) -> pb.ServerReflectionResponse:
        response = pb.ServerReflectionResponse(valid_host=message.host, original_request=message)
        request_kind = message.WhichOneof("message_request")
        try:
            if request_kind == "list_services":
                names = [pb.ServiceResponse(name=name) for name in self._services]
                response.list_services_response.service.extend(names)
            elif request_kind == "file_by_filename":
                _add(response, self._find(lambda pool: pool.FindFileByName(message.file_by_filename)))
            elif request_kind == "file_containing_symbol":
                _add(response, self._find(lambda pool: _file_of(pool, message.file_containing_symbol)))
            elif request_kind == "file_containing_extension":
                asked_for = message.file_containing_extension
                _add(response, self._find(lambda pool: _extended(pool, asked_for)))
            elif request_kind == "all_extension_numbers_of_type":
                name = message.all_extension_numbers_of_type
                numbers = self._find(
                    lambda pool: [
                        extension.number for extension in pool.FindAllExtensions(pool.FindMessageTypeByName(name))
                    ]
                )
                response.all_extension_numbers_response.base_type_name = name
                response.all_extension_numbers_response.extension_number.extend(sorted(numbers))
            else:
                _fail(response, code_pb2.INVALID_ARGUMENT, "the reflection request is empty")
        except KeyError:
            _fail(response, code_pb2.NOT_FOUND, "this node has no file or symbol with that name")
        return response

    def _find[T](self, look: Callable[[Any], T]) -> T:
        """Look a symbol up in both descriptor pools. Raises KeyError if neither has it."""
        try:
            return look(self._pools[0])
        except KeyError:
            return look(self._pools[1])


def _file_of(pool: Any, name: str) -> FileDescriptor:
    """Return the file that defines a message, enum, service, method or field."""
    finders: tuple[Callable[[], Any], ...] = (
        lambda: pool.FindFileContainingSymbol(name),
        lambda: pool.FindMethodByName(name).containing_service.file,
        lambda: pool.FindFieldByName(name).file,
        lambda: pool.FindOneofByName(name).containing_type.file,
    )
    for find in finders:
        with contextlib.suppress(KeyError):
            file: FileDescriptor = find()
            return file
    raise KeyError(name)


def _extended(pool: Any, request: pb.ExtensionRequest) -> FileDescriptor:
    extended = pool.FindMessageTypeByName(request.containing_type)
    file: FileDescriptor = pool.FindExtensionByNumber(extended, request.extension_number).file
    return file


def _add(response: pb.ServerReflectionResponse, file: FileDescriptor) -> None:
    """Add a file to the response, followed by its transitive imports."""
    files = {file.name: file}
    waiting = [file]
    while waiting:
        for imported in waiting.pop().dependencies:
            if imported.name not in files:
                files[imported.name] = imported
                waiting.append(imported)
    response.file_descriptor_response.file_descriptor_proto.extend(
        descriptor.serialized_pb for descriptor in files.values()
    )


def _fail(response: pb.ServerReflectionResponse, code: int, message: str) -> None:
    response.error_response.error_code = code
    response.error_response.error_message = message


def _pool_of_v1() -> DescriptorPool:
    file = descriptor_pb2.FileDescriptorProto()
    pb.DESCRIPTOR.CopyToProto(file)
    file.name = "grpc/reflection/v1/reflection.proto"
    file.package = "grpc.reflection.v1"
    for message in file.message_type:
        for field in filter(lambda field: field.type_name, message.field):
            field.type_name = field.type_name.replace(".v1alpha.", ".v1.")
    for method in file.service[0].method:
        method.input_type = method.input_type.replace(".v1alpha.", ".v1.")
        method.output_type = method.output_type.replace(".v1alpha.", ".v1.")
    pool = DescriptorPool()
    pool.AddSerializedFile(file.SerializeToString())
    return pool
