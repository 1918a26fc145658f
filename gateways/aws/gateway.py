"""AWS Secrets Manager's API over ASGI: parses a request, verifies its signature, and dispatches its operation.

Every operation is a POST to "/", named by the X-Amz-Target header (JSON 1.1). `secrets.py`, `lists.py` and the other
modules translate operations to core requests.
"""

import contextlib
import re
from collections.abc import Awaitable, Callable, Mapping
from datetime import datetime, timedelta
from email.utils import format_datetime
from typing import Any
from uuid import UUID

import msgspec

from holdfast.common.json_codec import dumps
from holdfast.core.pipeline.idempotency import RETRY_AGE_MS_MAX
from holdfast.core.request import Operation, RequestId
from holdfast.core.tokens.access_keys import Signer
from holdfast.gateways.asgi import Receive, Scope, Send
from holdfast.gateways.aws import lists, passwords, policies, replication, rotation, secrets
from holdfast.gateways.aws.account import Account, Handle
from holdfast.gateways.aws.errors import INVALID_PARAMETER, aws_error, error_response
from holdfast.gateways.aws.names import AwsConfig
from holdfast.gateways.aws.responses import AwsResponse
from holdfast.gateways.aws.signature import Signature, parse_signature
from holdfast.gateways.common.accesses import AccessTracker
from holdfast.gateways.common.accounts import CallAccount
from holdfast.gateways.common.bodies import Authenticate, BodyParser, is_large, receive_body
from holdfast.gateways.common.call import Call, address_of, request_of, timeout_of, token_of
from holdfast.gateways.common.elections import Elections
from holdfast.gateways.common.interceptor import Entry, Interceptor
from holdfast.proto.errors import (
    FailedPrecondition,
    HoldfastError,
    OutcomeUnknown,
    Overloaded,
    PermissionDenied,
    Unauthenticated,
    Unavailable,
)

TARGET = b"x-amz-target"
WARNING = b"x-holdfast-warning"

RENEWALS = 8
"""How many times a node renews the periodic token of an access key in use, per period of that token."""

RENEWED_MAX = 10_000

RENEWAL_TIMEOUT_S = 2.0
"""The primary commits the renewal of a key for all regions, and a stalled link must not hold up a replica's reads."""

_SERVICE = "secretsmanager."

_OPERATIONS: Mapping[str, Callable[[Account], Awaitable[dict[str, Any]]]] = {
    "BatchGetSecretValue": lists.batch_get,
    "CancelRotateSecret": rotation.cancel,
    "CreateSecret": secrets.create,
    "DeleteResourcePolicy": policies.delete,
    "DeleteSecret": secrets.delete,
    "DescribeSecret": secrets.describe,
    "GetRandomPassword": passwords.get_random,
    "GetResourcePolicy": policies.get,
    "GetSecretValue": secrets.get_value,
    "ListResourcePolicies": policies.list_names,
    "ListSecretVersionIds": secrets.list_versions,
    "ListSecrets": lists.list_secrets,
    "PutResourcePolicy": policies.put,
    "PutSecretValue": secrets.put_value,
    "RemoveRegionsFromReplication": replication.remove,
    "ReplicateSecretToRegions": replication.add,
    "RestoreSecret": secrets.restore,
    "RotateSecret": rotation.rotate,
    "StopReplicationToReplica": replication.stop,
    "TagResource": secrets.tag,
    "UntagResource": secrets.untag,
    "UpdateSecret": secrets.update,
    "UpdateSecretVersionStage": secrets.move_stage,
    "ValidateResourcePolicy": policies.validate,
}
_ENTRIES = {name: Entry(name=f"AWS/{name}") for name in _OPERATIONS}
_REPLICA_OPERATIONS = ("BatchGet", "Describe", "Get", "List", "Stop", "Validate")
"""The prefixes of the operations that a replica region serves."""

_UNKNOWN = Entry(name="AWS/unknown")


class AwsGateway:
    """The ASGI application for requests with the header `TARGET`.

    handle: `Core.handle`. signer: looks up the credentials of an access key id or a session token. now: the wall clock.
    is_secondary: returns whether this cluster is a replication secondary. `AwsConfig.replicas_only` requires it.
    """

    def __init__(
        self,
        interceptor: Interceptor,
        handle: Handle,
        authenticate: Authenticate,
        signer: Callable[[str, str], Awaitable[Signer | None]],
        places: AwsConfig,
        now: Callable[[], datetime],
        is_secondary: Callable[[], bool] | None = None,
    ) -> None:
        if places.replicas_only and is_secondary is None:
            raise ValueError("aws.replicas_only needs the cluster's replication role: pass is_secondary")
        self._is_secondary = is_secondary if places.replicas_only else None
        self._interceptor = interceptor
        self._handle = Elections(AccessTracker(handle)).serve
        self._bodies = BodyParser(authenticate)
        self._signer = signer
        self._places = places
        self._now = now
        self._renewed: dict[str, datetime] = {}
        """When this node last renewed each periodic access key, by key id."""

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one request."""
        request_id = ""

        def call_of(source: Scope, call_id: str) -> Call:
            nonlocal request_id
            request_id = call_id
            tls = source.get("extensions", {}).get("tls") or {}
            return Call(
                id=call_id,
                request_id=_request_id_of(source),
                timeout_s=timeout_of(None),
                remote_address=address_of(source.get("client")),
                certificates=tuple(tls.get("client_cert_chain", ())),
            )

        with CallAccount(self._interceptor.budget, scope) as account:
            try:
                body = await receive_body(receive, account)
                entry = _ENTRIES.get(_operation(scope), _UNKNOWN)
                response = await self._interceptor.serve(entry, call_of, scope, self._serve_request, (scope, body))
                encoded = dumps(response.body).encode()
                await account.hold_response(len(encoded))
            except HoldfastError as error:
                response = error_response(error, _operation(scope) if _operation(scope) in _OPERATIONS else "")
                encoded = dumps(response.body).encode()
            headers = [
                (b"content-type", b"application/x-amz-json-1.1"),
                (b"content-length", b"%d" % len(encoded)),
                (b"cache-control", b"no-store"),
                (b"x-amzn-requestid", request_id.encode()),
                (
                    b"date",
                    format_datetime(self._now(), usegmt=True).encode(),
                ),  # clients correct their clock skew with it
                *response.headers,
            ]
            start = {"type": "http.response.start", "status": response.status, "headers": headers}
            del response  # free its memory while the client reads the body
            await send(start)
            await send({"type": "http.response.body", "body": encoded})

    async def _serve_request(self, request: tuple[Scope, bytes], call: Call) -> AwsResponse:
        scope, body = request
        now = self._now()
        said = _signature_of(scope, body, now)
        token = token_of(said.token, "X-Amz-Security-Token")
        signer = await self._signer(said.key_id, token)
        if signer is None or not said.is_signed_with(signer.secret):
            await self._record_failure(call)
            signer = await self._signer(said.key_id, token)  # this node has now caught up, so it knows new keys
            if signer is None:
                raise aws_error("UnrecognizedClientException", "the access key does not exist or was revoked")
            if not said.is_signed_with(signer.secret):
                raise aws_error(
                    "InvalidSignatureException",
                    "The request signature we calculated does not match the signature you provided. Check the secret"
                    " access key.",
                )
        if self._places.replicas_only and said.scope[1] != self._places.region:
            raise aws_error(
                "InvalidSignatureException",
                f"Credential should be scoped to a valid region. This endpoint serves {self._places.region}.",
            )
        call = msgspec.structs.replace(call, token=signer.token, namespace=signer.namespace)
        if is_large(body):  # a session token is its own signing secret, so the signature does not show that it is valid
            await self._bodies.authenticate(call, Operation.UPDATE, f"{self._places.secrets}/config")
        await self._renew(said.key_id, signer, call)
        serve = _OPERATIONS.get(_operation(scope))
        if serve is None:
            raise aws_error(
                "UnknownOperationException", "the operation is not supported: see docs/reference/aws-secrets-manager.md"
            )
        is_replica = self._is_secondary is not None and self._is_secondary()
        if is_replica and not _operation(scope).startswith(_REPLICA_OPERATIONS):
            raise aws_error(
                INVALID_PARAMETER,
                "Operation not permitted on a replica secret. Call must be made in primary secret's region.",
            )
        account = Account(self._handle, call, self._places, body, now, is_replica=is_replica)
        result = await serve(account)
        return AwsResponse(result, headers=tuple((WARNING, warning.encode()) for warning in account.warnings))

    async def _renew(self, key_id: str, signer: Signer, call: Call) -> None:
        """Renew the periodic token behind an access key that is in use, because AWS clients never renew tokens.

        A node renews each token at most RENEWALS times per period of the token.
        """
        now = self._now()
        last = self._renewed.get(key_id)
        if not signer.period_s or (last is not None and now - last < timedelta(seconds=signer.period_s / RENEWALS)):
            return
        if len(self._renewed) >= RENEWED_MAX:
            self._renewed.clear()
        self._renewed[key_id] = now
        own = msgspec.structs.replace(call, request_id=None, timeout_s=RENEWAL_TIMEOUT_S)
        # If the renewal fails, the token remains valid until it expires.
        with contextlib.suppress(FailedPrecondition, PermissionDenied, Unavailable, Overloaded, OutcomeUnknown):
            await self._handle(request_of(own, Operation.UPDATE, "auth/token/renew-self"))

    async def _record_failure(self, call: Call) -> None:
        """Send core a request without a token, so that the failed attempt is rate-limited and audited."""
        account = Account(self._handle, call, self._places, b"", self._now())
        try:
            await account.send(Operation.READ, "config")
        except Unauthenticated:
            return
        raise AssertionError("a request without a token succeeded")


async def token_of_access_key(
    signer: Callable[[str, str], Awaitable[Signer | None]], now: Callable[[], datetime], scope: Scope, body: bytes
) -> str:
    """Return the token of the access key that signed a request; empty unless the signature is valid."""
    if not _operation(scope):
        return ""
    try:
        signature = _signature_of(scope, body, now())
        key = await signer(signature.key_id, "")
    except HoldfastError:
        return ""
    return key.token if key is not None and signature.is_signed_with(key.secret) else ""


def _signature_of(scope: Scope, body: bytes, now: datetime) -> Signature:
    path = scope["raw_path"].partition(b"?")[0]
    return parse_signature(scope["method"], path, scope["query_string"], scope["headers"], body, now)


def _request_id_of(scope: Scope) -> RequestId | None:
    """Return the id that AWS clients send with a request and its retries, which makes the request idempotent.

    A request id also states how long ago the first attempt was sent. AWS clients send only the attempt number, so every
    retry is assumed to be as old as a retry may be (RETRY_AGE_MS_MAX).
    """
    retried = re.search(r"attempt=(\d{1,9})", _header(scope, b"amz-sdk-request"))
    age_ms = RETRY_AGE_MS_MAX if retried is not None and int(retried[1]) > 1 else 0
    try:
        return RequestId(client=UUID(_header(scope, b"amz-sdk-invocation-id")).bytes, sequence=0, age_ms=age_ms)
    except ValueError:
        return None


def _header(scope: Scope, name: bytes) -> str:
    value: bytes = next((value for key, value in scope["headers"] if key == name), b"")
    return value.decode("latin-1")


def _operation(scope: Scope) -> str:
    target = _header(scope, TARGET)
    return target.removeprefix(_SERVICE) if target.startswith(_SERVICE) else ""
