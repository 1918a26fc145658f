"""Idempotent writes: the state machine records the response under the request id of a write or of a leased read.

The record includes a fingerprint of the request, so reusing an id for a different request is rejected. It is encrypted
with the associated data "request:" + key and can therefore be decrypted only under its own id.

Records are retained for 120 s of cluster time. A retry is accepted up to 60 s after the first attempt, and nothing is
proposed later than 90 s after it, which leaves 30 s for clock drift.

The key is a keyed hash of (client, sequence), and is checked before evaluation and again at apply. The fingerprint
covers the operation, path, parameters (in any order) and token.
"""

import hashlib

import msgspec

from holdfast.core import response_codec
from holdfast.core.deadline import Deadline
from holdfast.core.request import Request, RequestId, Response
from holdfast.core.request_data import canonical_json
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, OutcomeUnknown, Unavailable
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import MAX_BATCH_BYTES, Batch, RequestRecord
from holdfast.storage.decoding import MALFORMED
from holdfast.storage.keyring import UnknownTerm

CLIENT_BYTES = 16

SEQUENCE_MAX = 2**63 - 1

RETRY_AGE_MS_MAX = 60_000
"""The maximum age of a retry, in milliseconds since the first attempt."""

PROPOSE_AGE_MS_MAX = 90_000
"""The maximum age at which a request may be proposed, in milliseconds since the first attempt."""

_FORMAT = 2

_SMALL_RECORD_BYTES = 4096

_NOT_RECORDED = Response(
    warnings=("the write took effect, but its response was lost and was too large to record: do not repeat the write",)
)

_UNREADABLE = "this node cannot read the recorded response of an earlier attempt, which took effect: check the result"


class _Recorded(msgspec.Struct, frozen=True, array_like=True):
    format: int
    fingerprint: bytes
    answer: bytes


def check(request_id: RequestId) -> None:
    """Raise InvalidArgument for a malformed id and FailedPrecondition for a retry that is too old."""
    if len(request_id.client) != CLIENT_BYTES:
        raise InvalidArgument(f"request_id.client must be {CLIENT_BYTES} bytes long", field="request_id")
    if not 0 <= request_id.sequence <= SEQUENCE_MAX:
        raise InvalidArgument(f"request_id.sequence must be between 0 and {SEQUENCE_MAX}", field="request_id")
    if request_id.age_ms < 0:
        raise InvalidArgument("request_id.age_ms must not be negative", field="request_id")
    if request_id.age_ms > RETRY_AGE_MS_MAX:
        raise FailedPrecondition(
            f"the first attempt was over {RETRY_AGE_MS_MAX // 1000} s ago, so its outcome may no longer be"
            " recorded: check whether it took effect, then send it with a new request id"
        )


def start_deadline(request_id: RequestId | None, timeout_s: float) -> Deadline:
    """Return the deadline of a request that is about to wait for a worker thread, for example to parse its body.

    The deadline is no later than PROPOSE_AGE_MS_MAX after the client's first attempt. `RequestId.age_ms`, the time
    since that attempt, is not updated during the wait. Afterwards the caller must therefore replace the request's
    timeout with the time that remains until this deadline. Raises the same errors as `check`.
    """
    if request_id is None:
        return Deadline(timeout_s)
    check(request_id)
    return Deadline(min(timeout_s, (PROPOSE_AGE_MS_MAX - request_id.age_ms) / 1000))


def aged(request_id: RequestId, waited_s: float) -> RequestId:
    """Return the request id with `waited_s` added to `age_ms`, the time since the client's first attempt.

    waited_s: how long the request may have waited in a socket buffer while this node was suspended.
    Raises Unavailable if the sum exceeds RETRY_AGE_MS_MAX.
    """
    if not waited_s:
        return request_id
    age_ms = request_id.age_ms + round(waited_s * 1000)
    if age_ms > RETRY_AGE_MS_MAX:
        raise Unavailable(
            f"this node was suspended for {waited_s:.0f} s, so the request may be too old to apply safely:"
            " send it again"
        )
    return msgspec.structs.replace(request_id, age_ms=age_ms)


def fingerprint(request: Request) -> bytes:
    """Return a 32-byte hash of the request's content and token."""
    digest = hashlib.sha256()
    for part in (request.operation.value.encode(), request.path.encode(), request.token.encode(errors="surrogatepass")):
        digest.update(len(part).to_bytes(8, "big") + part)
    digest.update(canonical_json(request).encode())
    if request.wrap_ttl_s:
        digest.update(request.wrap_ttl_s.to_bytes(8, "big"))
    if request.namespace:
        digest.update(request.namespace.encode(errors="surrogatepass"))
    if request.mfa:
        digest.update("\0".join(("", "mfa", *request.mfa)).encode(errors="surrogatepass"))
    return digest.digest()


class Recorder:
    """Encodes and decodes the stored response that makes retries with one request id idempotent.

    print_: the fingerprint of the current request.
    """

    def __init__(self, barrier: Barrier, request_id: RequestId, print_: bytes) -> None:
        self.key = barrier.request_key(request_id.client + request_id.sequence.to_bytes(8, "big"))
        self._associated = b"request:" + self.key
        self._barrier = barrier
        self._fingerprint = print_

    async def record(self, response: Response) -> RequestRecord:
        """Return the record that the state machine stores under the request id."""
        return self._encrypt(await response_codec.encode_async(response))

    def _encrypt(self, response: bytes) -> RequestRecord:
        plain = msgspec.msgpack.encode(_Recorded(_FORMAT, self._fingerprint, response))
        return RequestRecord(key=self.key, response=self._barrier.encrypt(self._associated, plain))

    def fit(self, batch: Batch) -> Batch:
        """Return the write batch, dropping the response saved for retries if that alone makes the batch too large."""
        if batch.request is None or len(batch.request.response) < _SMALL_RECORD_BYTES:
            return batch
        if len(msgspec.msgpack.encode(batch)) <= MAX_BATCH_BYTES:
            return batch
        return msgspec.structs.replace(batch, request=self._encrypt(response_codec.encode(_NOT_RECORDED)))

    async def open(self, recorded: bytes) -> Response:
        """Return the response of the first attempt.

        Raises InvalidArgument if the id was used for another request, and OutcomeUnknown if the record does not parse.
        """
        try:
            record = msgspec.msgpack.decode(await self._decrypt(recorded), type=_Recorded)
        except MALFORMED:
            raise OutcomeUnknown(_UNREADABLE) from None
        if record.format != _FORMAT:
            raise OutcomeUnknown(_UNREADABLE)
        if record.fingerprint != self._fingerprint:
            raise InvalidArgument(
                "the request id was already used for a different request: use a new id for each request",
                field="request_id",
            )
        try:
            response = await response_codec.decode_async(record.answer)
        except response_codec.UnknownFormat:
            raise OutcomeUnknown(_UNREADABLE) from None
        if response.warnings == _NOT_RECORDED.warnings:
            raise OutcomeUnknown(_NOT_RECORDED.warnings[0])
        return response

    async def _decrypt(self, recorded: bytes) -> bytes:
        while True:
            try:
                return self._barrier.decrypt(self._associated, recorded)
            except UnknownTerm:
                if not await self._barrier.refresh():
                    raise
