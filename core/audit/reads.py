"""Builds the audit lines for a batch of reads whose authorization was cached.

The lines equal those that AuditTrail would write for each read.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

from holdfast.core.audit.entries import AROUND_RESPONSE, AuditEntry, Hashed, encode_address, start_of
from holdfast.core.audit.trail import (
    AuditContext,
    describe_headers,
    describe_uri,
    hash_parameters,
    hashed,
    response_fields,
    serial_number,
    vault_outcome,
    vault_path,
)
from holdfast.core.request import Request, Response
from holdfast.proto.errors import HoldfastError


class ReadLines:
    """Builds audit lines for a batch, encoding the parts that its reads share only once.

    answered: the response time.
    """

    def __init__(self, node_id: str, answered: str) -> None:
        self._node_id = node_id
        self._answered = answered
        self._response = start_of("response", answered)
        self._decided = ""
        self._request = b""
        self._like: tuple[Any, ...] = ()
        self._around: Sequence[bytes] = ()
        self._before_path = self._after_path = b""
        self._end = _END

    def of(
        self,
        context: AuditContext,
        request: Request,
        response: Response | HoldfastError | None,
        decided: str,
    ) -> Sequence[bytes]:
        """Return the audit lines of one read.

        context: the cached audit state. It may have been built for another path in the same folder, so the last path
            segment is taken from the request.
        response: None if the read was cancelled. decided: the time of the authorization decision.
        """
        hasher, namespace_path = context.hasher, context.namespace_path
        if hasher is None or context.broker is None or not context.broker.active:
            return ()
        assert namespace_path is not None, "set by the decision"
        if decided != self._decided:
            self._decided, self._request = decided, start_of("request", decided)
        like = (
            context.audit_caller,
            context.vault,
            namespace_path.scope,
            request.forwarded_by,
            request.certificates,
            request.headers and (hasher, request.headers),
            object() if request.data else None,  # a read with parameters shares no text
            request.id,
            request.remote_address,
        )
        if like != self._like:
            self._begin(context, request, like)
        folder, slash, _ = namespace_path.path.rpartition("/")
        name, vault = folder + slash + request.path.rpartition("/")[2], context.vault
        path = _json(name if vault is None else vault_path(name, request.operation))
        before, after = self._before_path, self._after_path
        request_line = b"".join((self._request, before, path, after, b"}"))
        if response is None:
            return (request_line,)
        if type(response) is Response and not (
            response.lease_id or response.wrap_info is not None or response.warnings
        ):
            hashed_data = hashed(
                hasher, response, context.clear_keys[1], _NO_NUMBERS if vault is None else vault.numbers
            )
            if type(hashed_data) is Hashed:
                return request_line, b"".join((self._response, before, path, after, _ANSWER, hashed_data, self._end))
        outcome: dict[str, Any]
        if vault is not None:
            outcome = vault_outcome(hasher, vault, response, context.clear_keys[1])
        elif isinstance(response, HoldfastError):
            outcome = {"error": response.reason}
        else:
            outcome = response_fields(hasher, response, context.clear_keys[1])
        about = [before + path + after]
        entry = self._entry(context, request)
        entry = msgspec.structs.replace(entry, type="response", time=self._answered, about=about, **outcome)
        return request_line, entry.encode()

    def _begin(self, context: AuditContext, request: Request, like: tuple[Any, ...]) -> None:
        """Encode the text before and after the path, which the audit lines of consecutive similar reads share.

        like: the values that this text depends on. The last two are the request ID and the client address. If only
            those have changed, they are inserted into the existing template.
        """
        if like[:-2] != self._like[:-2]:
            self._around = self._entry(context, request).about_others()
            self._end = _END if context.vault is None else context.vault.mount + b"}}"
        self._like = like
        start, after_id, after_path, end = self._around
        self._before_path = b"".join((start, _json(request.id), after_id))
        self._after_path = b"".join((after_path, encode_address(request.remote_address), end))

    def _entry(self, context: AuditContext, request: Request) -> AuditEntry:
        assert context.hasher is not None, "a read without a hasher has no entries"
        assert context.audit_caller is not None, "set whenever there is a hasher"
        assert context.namespace_path is not None, "set by the decision"
        return AuditEntry(
            type="request",
            time="",
            operation=request.operation.value,
            namespace_id=context.namespace_path.scope.id,
            namespace_path=context.namespace_path.scope.path,
            node_id=self._node_id,
            forwarded_by=request.forwarded_by,
            certificate=serial_number(request.certificates[0]) if request.certificates else "",
            headers=describe_headers(context.hasher, request.headers),
            caller=context.audit_caller,
            data=request.data
            and hash_parameters(context.hasher, request.data, context.token, context.clear_keys[0], context.vault),
            vault=context.vault,
            uri=describe_uri(context.hasher, request, context.vault, context.clear_keys[0]),
        )


_ANSWER, _END = AROUND_RESPONSE
_NO_NUMBERS = frozenset[str]()
_json = msgspec.json.Encoder().encode
