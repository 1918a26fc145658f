"""The identity access list, which records the instances that have logged in.

Anyone who has read an identity document can replay it. So the first login sets a nonce, which later logins must
present.

instances/<id>   `Seen`, at `identity-accesslist/<id>`
"""

import hashlib
import hmac
from collections.abc import Callable, Sequence
from datetime import UTC, datetime

import msgspec

from holdfast.auth.aws.documents import Document
from holdfast.auth.common.rejections import LoginRejected
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Redacted, Response, StorageView
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.internal.replicas import lacks_primary
from holdfast.core.plugin.names import PAGING, names_in
from holdfast.core.plugin.periodic import Attempt, run_directly
from holdfast.core.plugin.records import find
from holdfast.proto.errors import NotFound

SWEPT_AT_ONCE = 500


class Seen(Redacted, frozen=True, kw_only=True):
    """An entry of the access list.

    nonce: the nonce's SHA-256. pending_time: from the newest document. expires_at: in Unix seconds.
    closed: whether reauthentication is disallowed.
    """

    format: int = 1
    role: str
    nonce: bytes
    pending_time: str
    created: int
    updated: int
    expires_at: int = msgspec.field(name="ends")
    closed: bool = False


def paths() -> Sequence[PathSpec]:
    """Return the paths of the access list."""
    return (
        PathSpec(
            "identity-accesslist",
            {Operation.LIST: OperationSpec(_list, "List the instances that have logged in.", PAGING)},
            "List the EC2 instances in the identity access list.",
        ),
        PathSpec(
            "identity-accesslist/{instance_id}",
            {
                Operation.READ: OperationSpec(_read, "Read an instance's entry in the identity access list."),
                Operation.DELETE: OperationSpec(
                    _delete, "Delete an instance's entry, so that it can log in without its nonce."
                ),
            },
            "Manage an EC2 instance's entry in the identity access list.",
            captures={"instance_id": "ID of the EC2 instance."},
        ),
    )


async def load_instance_entry(view: StorageView, instance_id: str) -> Seen | None:
    """Load an EC2 instance's entry in the identity access list."""
    return await find(view, f"instances/{instance_id}", Seen)


async def admit(
    view: StorageView,
    document: Document,
    role: str,
    value: str | None,
    now: datetime,
    *,
    once: bool,
    moves: bool,
    lifetime_s: int,
    random_bytes: Callable[[int], bytes],
) -> str:
    """Record an instance's login, and return the nonce if one was generated. Raises LoginRejected.

    value: the client's nonce, "" to disallow reauthentication, or None to generate a nonce.
    once: whether the role disallows reauthentication. moves: whether a restarted instance may log in without its nonce.
    """
    before, nonce = await load_instance_entry(view, document.instance_id), value or ""
    if before is not None:
        if before.closed or (once and before.role == role):
            raise LoginRejected(
                "the instance has already logged in, and reauthentication is disallowed: see identity-accesslist"
            )
        newer = _time(document.pending_time) > _time(before.pending_time)
        if not hmac.compare_digest(hash_nonce(nonce), before.nonce) and not (moves and newer):
            raise LoginRejected("the instance has already logged in with another nonce: see identity-accesslist")
        if _time(document.pending_time) < _time(before.pending_time):
            raise LoginRejected("the identity document is older than that of the last login")
    new_nonce = random_bytes(16).hex() if value is None else ""
    at = int(now.timestamp())
    seen = Seen(
        role=role,
        nonce=hash_nonce(new_nonce or nonce),
        pending_time=document.pending_time,
        updated=at,
        expires_at=max(at + lifetime_s, 0 if before is None else before.expires_at),
        created=at if before is None else before.created,
        closed=once or value == "",
    )
    _save(view, document.instance_id, seen, before)
    return "" if seen.closed else new_nonce


async def extend(view: StorageView, instance_id: str, now: datetime, max_ttl_s: int) -> None:
    """Restart the lifetime of an instance's entry for a renewed token. Raises LoginRejected if it has been deleted."""
    seen, at = await load_instance_entry(view, instance_id), int(now.timestamp())
    if seen is None:
        raise LoginRejected("the instance is not in the identity access list")
    extended = msgspec.structs.replace(seen, updated=at, expires_at=at + max(seen.expires_at - seen.updated, max_ttl_s))
    _save(view, instance_id, extended, seen)


def _save(view: StorageView, instance_id: str, entry: Seen, before: Seen | None) -> None:
    """Store an entry. A secondary without its primary skips a mere extension, which would fail the request."""
    if before is not None and lacks_primary(view):
        unextended = msgspec.structs.replace(entry, updated=before.updated, expires_at=before.expires_at)
        if unextended == before:
            return
    view.put(f"instances/{instance_id}", msgspec.msgpack.encode(entry))


async def sweep(view: StorageView, after: str, ended_before: float, attempt: Attempt = run_directly) -> str:
    """Delete the entries of one page that expired before a Unix time. Returns the next cursor, or "" at the end."""
    names = await view.list("instances", after=after, limit=SWEPT_AT_ONCE)
    for name in names:
        seen = await attempt(f"identity-accesslist/{name}", load_instance_entry, view, name)
        if seen is not None and seen.expires_at < ended_before:
            view.delete(f"instances/{name}")
    return names[-1] if len(names) >= SWEPT_AT_ONCE else ""


def hash_nonce(nonce: str) -> bytes:
    """Return the stored form of a reauthentication nonce."""
    return hashlib.sha256(nonce.encode(errors="surrogatepass")).digest()


def _time(text: str) -> datetime:
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        raise LoginRejected("the identity document has no valid pendingTime") from None
    return moment if moment.tzinfo else moment.replace(tzinfo=UTC)


async def _list(ctx: HandlerContext, view: StorageView) -> Response:
    names, warnings = await names_in(ctx, view, "instances")
    return Response(data={"keys": names}, warnings=warnings)


async def _read(ctx: HandlerContext, view: StorageView) -> Response:
    seen = await load_instance_entry(view, ctx.fields["instance_id"])
    if seen is None:
        raise NotFound("the instance is not in the identity access list")
    times = {"creation_time": seen.created, "last_updated_time": seen.updated, "expiration_time": seen.expires_at}
    presented = {name: rfc3339(datetime.fromtimestamp(at, UTC)) for name, at in times.items()}
    said = {"role": seen.role, "pending_time": seen.pending_time, "disallow_reauthentication": seen.closed}
    return Response(data={**said, **presented})


async def _delete(ctx: HandlerContext, view: StorageView) -> Response:
    view.delete(f"instances/{ctx.fields['instance_id']}")
    return Response()
