"""The context of one AWS request: operations use it to call core and to resolve secret ids."""

from collections.abc import Awaitable, Callable
from datetime import datetime
from typing import Any

import msgspec
import structlog

from holdfast.core.request import Operation, Request, Response
from holdfast.engines.kv.details import VERSION
from holdfast.engines.kv.engine import VERSIONED_SECRETS
from holdfast.engines.kv.records import not_found
from holdfast.engines.kv.versions import arn_suffix
from holdfast.gateways.aws.errors import aws_error
from holdfast.gateways.aws.names import AwsConfig, name_of, path_of, without_suffix
from holdfast.gateways.aws.validation import validation_error
from holdfast.gateways.common.bodies import check_value_count
from holdfast.gateways.common.call import Call, data_of, request_of
from holdfast.gateways.common.misspelled_members import check_member_names
from holdfast.proto.errors import FailedPrecondition, NotFound, PermissionDenied

Handle = Callable[[Request], Awaitable[Response]]

_BOM = b"\xef\xbb\xbf"

log = structlog.stdlib.get_logger(__name__)


class Account:
    """The context of one AWS Secrets Manager request, through which its operation calls core.

    handle: sends a request to core (`Core.handle`).
    places: the `aws` section of node.yaml. body, now: the request's body and time.
    is_replica: serve only the secrets that are replicated to this region.
    """

    def __init__(
        self, handle: Handle, call: Call, places: AwsConfig, body: bytes, now: datetime, *, is_replica: bool = False
    ) -> None:
        self.is_replica = is_replica
        self._handle = handle
        self._call = call
        self._body = body
        self.places = places
        self.now = now
        self.warnings: list[str] = []
        self.replication: dict[str, Any] | None = None
        """The cluster's replication status, once this request has read it."""

    def warn(self, warning: str) -> None:
        """Log a warning and add it to the response's headers, because AWS's responses have no member for it."""
        self.warnings.append(warning)
        log.warning("aws_request_warning", warning=warning, request_id=self._call.id)

    @property
    def mount(self) -> str:
        """The path of the secrets mount, including its namespace."""
        return f"{self._call.namespace.strip('/')}/{self.places.secrets}".strip("/")

    def parameters[T](self, form: type[T]) -> T:
        """Decode and validate the request's body. Errors never quote it."""
        check_value_count(self._body)
        body = self._body.removeprefix(_BOM) or b"{}"
        try:
            parameters = msgspec.json.decode(body, type=form)
            check_member_names(body, form)
        except msgspec.ValidationError as error:
            raise validation_error(error) from None
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            raise aws_error("SerializationException", "the request must be a JSON object in UTF-8") from None
        return parameters

    async def send(self, operation: Operation, path: str, data: dict[str, Any] | None = None) -> dict[str, Any]:
        """Send a request for a path in the mount, omitting parameters that are None. Raises as `Core.handle`."""
        parameters = {name: value for name, value in (data or {}).items() if value is not None}
        request = request_of(
            self._call, operation, f"{self.places.secrets}/{path}", parameters, needs=VERSIONED_SECRETS
        )
        response = await self._handle(request)
        if operation.writes:
            for warning in response.warnings:
                self.warn(warning)
        return data_of(response)

    async def read_root_path(self, path: str) -> dict[str, Any]:
        """Read a path in the root namespace."""
        call = msgspec.structs.replace(self._call, namespace="")
        return data_of(await self._handle(request_of(call, Operation.READ, path)))

    async def path(self, secret_id: str) -> str:
        """Resolve a name or an ARN to a path. Raises NotFound for the ARN of a secret that no longer exists."""
        if not secret_id.startswith("arn:"):
            return path_of(secret_id)
        return (await self.found(secret_id, self.described))[0]

    async def described(self, path: str) -> dict[str, Any]:
        """Read all metadata of a secret."""
        return await self.send(Operation.READ, f"metadata/{path}", {"details": True})

    async def found(
        self, secret_id: str, read: Callable[[str], Awaitable[dict[str, Any]]]
    ) -> tuple[str, dict[str, Any]]:
        """Resolve a secret's name or ARN, and return the secret's path and the result of `read`.

        read: reads the secret at a path. Its result must have the secret's `id`, at the top level or under the key
            `secret`.
        An ARN's suffix is derived from that id, so the ARN does not match a later secret with the same name.
        """
        if not self.is_replica:
            return await self._resolve(secret_id, read)
        try:
            path, secret = await self._resolve(secret_id, read)
        except (NotFound, FailedPrecondition) as error:
            if read == self.described or await self._is_replicated(secret_id):
                raise
            raise not_found() from error  # an error about a version would show a secret of another region
        if not self.serves(secret.get("secret") or secret):
            raise not_found()
        return path, secret

    async def _is_replicated(self, secret_id: str) -> bool:
        """Return whether the caller can see that a secret is replicated to this region."""
        try:
            await self.found(secret_id, self.described)
        except NotFound, PermissionDenied:
            return False
        return True

    def serves(self, secret: dict[str, Any]) -> bool:
        """Return whether a secret, given by its metadata, exists in this region."""
        return not self.is_replica or self.places.region in secret["replicas"]

    async def _resolve(
        self, secret_id: str, read: Callable[[str], Awaitable[dict[str, Any]]]
    ) -> tuple[str, dict[str, Any]]:
        if not secret_id.startswith("arn:"):
            return path_of(secret_id), await read(path_of(secret_id))
        whole = self.places.name_in(secret_id)
        name, suffix = without_suffix(whole)
        missing_version: NotFound | None = None
        if suffix:
            try:
                secret = await read(path_of(name))
            except NotFound as error:
                secret, missing_version = {}, error if error.field == VERSION else None
            if secret and arn_suffix((secret.get("secret") or secret)["id"]) == suffix:
                return path_of(name), secret
        try:
            return path_of(whole), await read(path_of(whole))  # a partial ARN, without the suffix
        except NotFound as error:
            raise missing_version or error from None

    def identity_fields(self, path: str, secret: dict[str, Any]) -> dict[str, Any]:
        """Return the fields that identify a secret in every response."""
        name = name_of(path)
        return {"ARN": self.places.arn(name, secret["id"]), "Name": name}
