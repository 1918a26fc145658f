"""The audit entries of a batch of reads: the same lines as AuditTrail's, delivered together and in request order."""

from collections.abc import Awaitable, Sequence

from holdfast.common.tracebacks import drop_traceback
from holdfast.core.audit.broker import AuditBroker
from holdfast.core.audit.entries import AuditCaller, AuditEntry
from holdfast.core.audit.trail import AuditContext, describe_headers, hash_parameters, hashed, serial_number
from holdfast.core.audit.vault_format import request_uri
from holdfast.core.request import Request, Response
from holdfast.core.tokens import TokenEntry
from holdfast.proto.errors import AuditFailed


def encode_read(
    context: AuditContext,
    request: Request,
    response: Response,
    *,
    path: str,
    token: TokenEntry,
    caller: AuditCaller,
    node_id: str,
    starts: tuple[bytes, bytes],
) -> tuple[bytes, bytes]:
    """Return both lines of an allowed read whose response has only data.

    context: cached with the decision. path: relative to the namespace. starts: `start_of` each line.
    """
    hasher = context.hasher
    vault = context.vault
    assert hasher is not None, "a read without a hasher has no entries"
    assert vault is not None, "cached with the hasher"
    assert context.namespace_path is not None, "set by the decision"
    scope = context.namespace_path.scope
    clear_parameters, clear_fields = context.clear_keys
    entry = AuditEntry(
        type="request",
        time="",
        request_id=request.id,
        operation="read",
        path=path,
        namespace_id=scope.id,
        namespace_path=scope.path,
        node_id=node_id,
        remote_address=request.remote_address,
        certificate=serial_number(request.certificates[0]) if request.certificates else "",
        headers=describe_headers(hasher, request.headers) if request.headers else None,
        caller=caller,
        data=request.data and hash_parameters(hasher, request.data, token, clear_parameters, vault),
        vault=vault,
        uri=request_uri(hasher, request, vault, clear_parameters) if request.headers else "",
        response=hashed(hasher, response, clear_fields, vault.numbers),
    )
    return entry.encode_pair(*starts)


class BatchAudit:
    """Collects the lines of each read, by its index, and delivers them at once."""

    def __init__(self) -> None:
        self._lines: dict[AuditBroker, dict[int, Sequence[bytes]]] = {}
        """There are several brokers only if the audit devices change during a batch."""
        self._deliveries: dict[AuditBroker, Awaitable[bool]] = {}

    def add(self, index: int, broker: AuditBroker | None, lines: Sequence[bytes]) -> None:
        """Add the lines of one read."""
        if lines and broker is not None:
            self._lines.setdefault(broker, {})[index] = lines

    def begin(self) -> None:
        """Submit all lines to the audit devices."""
        for broker, lines in self._lines.items():
            self._deliveries[broker] = broker.begin([line for index in sorted(lines) for line in lines[index]])

    async def wait(self) -> dict[int, AuditFailed]:
        """Wait for the audit devices, and return the error of each read that was not recorded."""
        failures: dict[int, AuditFailed] = {}
        for broker, delivery in self._deliveries.items():
            try:
                await broker.taken(delivery)
            except AuditFailed as error:
                drop_traceback(error)
                failures |= dict.fromkeys(self._lines[broker], error)
        return failures
