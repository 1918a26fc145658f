"""The entries of one request."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from datetime import datetime
from typing import Any, Literal, NamedTuple

import msgspec
from cryptography import x509

from holdfast.common import json_worker
from holdfast.common.json_codec import dumps, has_many_values, is_expensive_value, loads
from holdfast.core.audit.broker import AuditBroker, AuditSource
from holdfast.core.audit.entries import Asker, AuditEntry, Hashed, asker
from holdfast.core.audit.hashing import KEY_PATH, UNAUTHENTICATED, Hasher
from holdfast.core.mounts.scope import ROOT
from holdfast.core.namespaces import Place
from holdfast.core.pipeline.request_data import canonical_json, is_prepared
from holdfast.core.plugin.times import rfc3339
from holdfast.core.request import Request, Response, StoredJson
from holdfast.core.tokens import Known, TokenEntry
from holdfast.proto.errors import HoldfastError
from holdfast.storage.transaction import Transaction

_KEPT_BYTES_MAX = 2048
"""How long the hashes of an answer may be, as JSON, to be kept for the next one like it."""

_UNAUTHENTICATED_CLEAR_CHARS_MAX = 2048
"""The longest value, as JSON, that `audit_non_hmac_request_keys` leaves unhashed in a request without a valid token."""


class Standing(NamedTuple):
    """What the entries of equal requests have in common. See AuditTrail."""

    broker: AuditBroker | None
    hasher: Hasher | None
    hashed_token: str | None
    hashed_accessor: str
    token: TokenEntry | None
    identity_policies: tuple[str, ...]
    place: Place | None
    clear_keys: tuple[Sequence[str], Sequence[str]]
    asker: Asker | None

    def __repr__(self) -> str:
        return "<Standing>"


class AuditTrail:
    """The entries of one request: first its decision, then its outcome, each once.

    What changes something awaits `decision` first, so that nothing happens that is not recorded. What only reads has
    the decision noted (`decided`), and recorded together with the outcome, before anybody is answered."""

    def __init__(self, source: AuditSource, request: Request, now: Callable[[], datetime], node_id: str = "") -> None:
        self._source = source
        self._request = request
        self._now = now
        self._node_id = node_id
        self._broker: AuditBroker | None = None
        self._hasher: Hasher | None = None
        self._hashed_token: str | None = None
        self._hashed_accessor = ""
        self._askers: dict[tuple[str, ...], Asker] = {}
        self._hashed_data: tuple[Any] | None = None
        self._noted: AuditEntry | None = None
        self._like: AuditEntry | None = None
        self._decided = False
        self._deciding: asyncio.Future[bool] | None = None
        self._noted_as_is = False
        self._asker: Asker | None = None
        self.token: TokenEntry | None = None
        """The entry of the request's token, once it is known."""
        self.identity_policies: tuple[str, ...] = ()
        """The policies that come of the token's entity, once they are known."""
        self.place: Place | None = None
        """The namespace of the request and its path in there, once they are known."""
        self.made: TokenEntry | None = None
        """The entry of the token that a login made; it stands in the entry of the outcome."""
        self.clear_keys: tuple[Sequence[str], Sequence[str]] = (), ()
        """Members of the request and of its answer that are recorded as they are: so the mount is tuned."""
        self.network_rule = ""
        """The network rule that would have refused the request."""

    def another(self, request: Request) -> AuditTrail:
        """The trail of a request that is done with this one."""
        return AuditTrail(self._source, request, self._now, self._node_id)

    async def prepare(self, txn: Transaction) -> None:
        """Find the devices that are enabled, and the key, while there is one to be had."""
        self._noted_as_is = False
        self._asker = None
        self._broker = await self._source.current(txn)
        if self._broker.active and self._hasher is None:
            self._hasher = await txn.parsed(KEY_PATH, Hasher.load)

    async def recognised(self, txn: Transaction, known: Known) -> None:
        """The request's token is known."""
        self.token = known.entry
        if self._hasher is not None:
            self._hashed_token, self._hashed_accessor, self._askers = await txn.cached((known, "audit"), self._hashes)

    def standing(self) -> Standing:
        """What holds for every request of this token for this path."""
        return Standing(
            self._broker, self._hasher, self._hashed_token, self._hashed_accessor, self.token, self.identity_policies,
            self.place, self.clear_keys, None if self._hasher is None else self._who(self._hasher),
        )  # fmt: skip

    def resume(self, standing: Standing) -> None:
        """Go on from what was known after the decision on an equal request."""
        self._noted_as_is = False
        (
            self._broker, self._hasher, self._hashed_token, self._hashed_accessor, self.token, self.identity_policies,
            self.place, self.clear_keys, self._asker,
        ) = standing  # fmt: skip

    async def _hashes(self, txn: Transaction) -> tuple[str, str, dict[tuple[str, ...], Asker]]:
        """How the token and its accessor stand in every entry, and who asks, by the policies that come of the token's
        entity."""
        hasher = await txn.parsed(KEY_PATH, Hasher.load)
        assert self.token is not None
        return hasher.hash(self._request.token), hasher.hash(self.token.accessor), {}

    def decided(self, error: HoldfastError | None = None, at: datetime | None = None) -> None:
        """The request was allowed, or why not: to be recorded with its outcome, if it is not before. at: when, if that
        was not just now."""
        if self._hasher is not None and not self._decided and self._noted is None:
            self._noted = self._entry("request", self._hasher, error, None, at)
            self._noted_as_is = True

    async def decision(self) -> None:
        """Record, before anything is changed, that the request was allowed. Raises AuditFailed."""
        self.begin_decision()
        if self._deciding is not None:
            begun, self._deciding = self._deciding, None
            await self.recorded(begun)

    def begin_decision(self) -> None:
        """Have that recorded, for `decision` to wait for."""
        self.decided()
        if self._noted is not None:
            assert self._broker is not None, "what is noted is for its devices"
            self._like, self._noted, self._decided = self._noted, None, True
            if self._broker.active:
                self._deciding = self._broker.begin((self._like.encode(),))

    def abandoned(self) -> None:
        """Nobody waits for an answer any more, and there will be none: record that the request was allowed."""
        if self._noted is not None and self._broker is not None:
            self._broker.begin((self._noted.encode(),))
            self._noted, self._decided = None, True

    async def outcome(self, *, response: Response | None = None, error: HoldfastError | None = None) -> None:
        """Record, before the reply, what came of it, and wait for the decision, if nobody has. Raises AuditFailed."""
        if response is not None:
            response = await self.prehash(response)
        begun = self.begin_outcome(response=response, error=error)
        deciding, self._deciding = self._deciding, None
        for entries in (deciding, begun):
            if entries is not None:
                await self.recorded(entries)

    async def prehash(self, response: Response) -> Response:
        """Return the response to record: see `prehash` in this module."""
        try:
            return await prehash(self._hasher, response, self.clear_keys[1])
        except asyncio.CancelledError:
            self.abandoned()
            raise

    def begin_outcome(
        self, *, response: Response | None = None, error: HoldfastError | None = None
    ) -> asyncio.Future[bool] | None:
        """As `outcome`, which goes on with `recorded`; None when there is nothing to wait for."""
        lines = self.lines_of_outcome(response=response, error=error)
        return self._broker.begin(lines) if lines and self._broker is not None else None

    @property
    def broker(self) -> AuditBroker | None:
        """The way to the devices, once it is known."""
        return self._broker

    def lines_of_outcome(
        self, *, response: Response | None = None, error: HoldfastError | None = None
    ) -> Sequence[bytes]:
        """What is to be recorded before anybody learns of the outcome: by the caller, with `broker`."""
        if self._hasher is None or self._broker is None or not self._broker.active:
            return ()
        self.decided(error)
        entry = self._entry("response", self._hasher, error, response)
        lines = (entry.encode(),) if self._noted is None else (self._noted.encode(), entry.encode())
        self._noted, self._decided = None, True
        return lines

    async def recorded(self, begun: asyncio.Future[bool]) -> None:
        """Wait until a device has the entries that were begun. Raises AuditFailed."""
        assert self._broker is not None
        await self._broker.taken(begun)

    def _entry(
        self,
        kind: Literal["request", "response"],
        hasher: Hasher,
        error: HoldfastError | None,
        response: Response | None,
        at: datetime | None = None,
    ) -> AuditEntry:
        like = self._noted or self._like
        if like is not None and self._noted_as_is and self.made is None:  # most of it is the same
            return msgspec.structs.replace(
                like,
                type=kind,
                time=rfc3339(self._now()),
                error="" if error is None else error.reason,
                **({} if response is None else members_of(hasher, response, self.clear_keys[1])),
            )
        request = self._request
        place = self.place or Place(ROOT, "/".join(part for part in (request.namespace, request.path) if part))
        if self._hashed_data is None:
            self._hashed_data = (self._hash_data(hasher),)
        return AuditEntry(
            type=kind,
            time=rfc3339(at or self._now()),
            request_id=request.id,
            operation=request.operation.value,
            path=place.path,
            namespace_id=place.scope.id,
            namespace_path=place.scope.path,
            node_id=self._node_id,
            remote_address=request.remote_address,
            forwarded_by=request.forwarded_by,
            certificate=serial_number(request.certificates[0]) if request.certificates else "",
            asker=self._who(hasher, self.made if response is not None else None),
            data=self._hashed_data[0],
            error="" if error is None else error.reason,
            network_rule=self.network_rule,
            **({} if response is None else members_of(hasher, response, self.clear_keys[1])),
        )

    def _hash_data(self, hasher: Hasher) -> Any:
        if is_prepared(self._request):  # it has too many values to show
            return hasher.hash(canonical_json(self._request))
        scrub = _scrubbed if self.token is not None else _scrub_unauthenticated
        return scrub(hasher, self._request.data, self.clear_keys[0])

    def _who(self, hasher: Hasher, made: TokenEntry | None = None) -> Asker:
        """made: stands in the place of the request's token."""
        if self._asker is not None and made is None:
            return self._asker
        if self._hashed_token is None:
            self._hashed_token = hasher.hash(self._request.token)
        token = made or self.token
        if token is None:
            return asker(token=self._hashed_token, accessor=self._hashed_accessor)
        if made is None and (known := self._askers.get(self.identity_policies)) is not None:
            return known
        found = asker(
            token=self._hashed_token,
            accessor=self._hashed_accessor if made is None else hasher.hash(made.accessor),
            display_name=token.display_name,
            policies=token.policies,
            entity_id=token.entity_id,
            identity_policies=self.identity_policies,
        )
        return found if made is not None else self._askers.setdefault(self.identity_policies, found)


class _Prehashed(dict[str, Any]):
    """Replaces the data of a response that is only used for its audit entry. "hashed" has what the entry shows."""


async def prehash(hasher: Hasher | None, response: Response, clear: Sequence[str]) -> Response:
    """Return a response that gives the same audit entry without blocking the event loop. Data with many values is
    hashed here, in the JSON thread."""
    if hasher is None or response.stored is not None or not is_expensive_value(response.data):
        return response
    hashed_data = await json_worker.run(_scrubbed, hasher, response.data, clear)
    return msgspec.structs.replace(response, data=_Prehashed(hashed=hashed_data), derived=None)


def members_of(hasher: Hasher, response: Response, clear: Sequence[str]) -> dict[str, Any]:
    """The members of an entry that describe an answer."""
    return {
        "response": hashed(hasher, response, clear),
        "lease_id": response.lease_id,
        "wrap_info": _wrapping(hasher, response),
        "warnings": len(response.warnings),
    }


def hashed(hasher: Hasher, response: Response, clear: Sequence[str]) -> Any:
    """What an answer holds, as an entry shows it; `Hashed` where that is kept for the next answer like it."""
    if response.raw is not None:
        return {"raw": hasher.hash(response.raw.body.decode("latin-1"))}
    if response.stored_data is not None:
        return hasher.hash(response.stored_data.text.decode())
    if (derived := response.derived) is not None and not clear and response.auth is None:
        if (known := derived.get(hasher)) is None:
            known = _scrubbed(hasher, response.data, clear)
            if isinstance(known, dict) and len(encoded := msgspec.json.encode(known)) <= _KEPT_BYTES_MAX:
                known = derived[hasher] = Hashed(encoded)
        return known
    data = _scrubbed(hasher, response.data, clear)
    return data if response.auth is None else {"data": data, "auth": hasher.scrub(response.auth)}


def _scrubbed(hasher: Hasher, data: dict[str, Any] | None, clear: Sequence[str]) -> Any:
    if not data:
        return data
    if type(data) is _Prehashed:
        return data["hashed"]
    if any(type(value) is StoredJson for value in data.values()):
        data = {name: _load_stored(value) if type(value) is StoredJson else value for name, value in data.items()}
    scrubbed = hasher.scrub(data)
    if not clear or not isinstance(scrubbed, dict):
        return scrubbed
    return {name: data[name] if name in clear else value for name, value in scrubbed.items()}


def _load_stored(stored: StoredJson) -> Any:
    """Stored data as an object; as its text, for one hash, if it has more values than an entry shows."""
    return stored.text.decode() if has_many_values(stored.text) else loads(stored.text)


def _scrub_unauthenticated(hasher: Hasher, data: dict[str, Any], clear: Sequence[str]) -> Any:
    """As `_scrubbed`, within the limits for a request without a valid token."""
    if not UNAUTHENTICATED.covers(data):
        return hasher.scrub(data, UNAUTHENTICATED)
    short = [name for name in clear if len(dumps(data.get(name))) <= _UNAUTHENTICATED_CLEAR_CHARS_MAX]
    return _scrubbed(hasher, data, short)


def _wrapping(hasher: Hasher, response: Response) -> Any:
    """What is reported of a wrapped answer, with the token and the accessors hashed."""
    if response.wrap_info is None:
        return None
    hidden = ("token", "accessor", "wrapped_accessor")
    return {name: hasher.hash(value) if name in hidden else value for name, value in response.wrap_info.items()}


def serial_number(certificate: str) -> str:
    """That of a certificate in PEM, as an entry shows it."""
    try:
        return str(x509.load_pem_x509_certificate(certificate.encode()).serial_number)
    except ValueError:
        return "unreadable"
