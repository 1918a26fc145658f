"""Builds and records the audit entries of one request."""

import asyncio
from collections.abc import Callable, Hashable, Sequence, Set
from datetime import datetime
from typing import Any, Literal, NamedTuple

import msgspec
from cryptography import x509

from holdfast.common import json_worker
from holdfast.common.certificates.x509_loading import load_pem_certificate
from holdfast.common.json_codec import dumps, has_many_values, is_expensive_value, loads
from holdfast.core.audit import vault_format
from holdfast.core.audit.broker import AuditBroker, AuditSource
from holdfast.core.audit.entries import AuditCaller, AuditEntry, Hashed, VaultFields
from holdfast.core.audit.hashing import AS_ONE_HASH, KEY_PATH, UNAUTHENTICATED, Hasher, hasher_loader
from holdfast.core.audit.vault_format import describe_caller, request_uri
from holdfast.core.mounts.built_in import built_in_mounts
from holdfast.core.mounts.router import MatchedPath
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import Mount, find_mount_table
from holdfast.core.namespaces import NamespacePath
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.policy.acl import Decision
from holdfast.core.request import URI_HEADER, AuditedHeader, Operation, Request, Response, StoredJson
from holdfast.core.request_data import canonical_json, is_prepared
from holdfast.core.tokens import TokenEntry
from holdfast.proto.errors import AuditFailed, HoldfastError
from holdfast.storage.transaction import Transaction

_CACHED_BYTES_MAX = 3072
"""The maximum size of a hashed response, as JSON, that is cached for identical responses."""

_UNAUTHENTICATED_CLEAR_CHARS_MAX = 2048
"""The longest value, as JSON, that `audit_non_hmac_request_keys` leaves unhashed in a request without a valid token."""

EFFECTS_MAX = 4096
"""The maximum number of effects in one entry. The largest bulk import has 3,000."""

CANCELLED = "CANCELLED"
"""The error in the response entry of a request that its client abandoned before anything was proposed."""


class AuditContext(NamedTuple):
    """The audit state that identical requests share, cached with their authorization decision.

    The fields are those of AuditTrail.
    """

    broker: AuditBroker | None
    hasher: Hasher | None
    token: TokenEntry | None
    identity_policies: tuple[str, ...]
    namespace_path: NamespacePath | None
    clear_keys: tuple[Sequence[str], Sequence[str]]
    audit_caller: AuditCaller | None
    effects: tuple[tuple[str, str], ...] = ()
    vault: VaultFields | None = None

    def __repr__(self) -> str:
        return "<AuditContext>"


class AuditTrail:
    """The two audit entries of one request: its authorization decision and then its outcome, each recorded once.

    A write awaits `decision` first, so that nothing changes unrecorded. A read only notes its decision (`decided`),
    which is recorded together with the outcome before the response is sent.
    """

    # A request with a cached decision needs none of these, so they have defaults here and cost it nothing.
    _found: MatchedPath | HoldfastError | None = None
    _mount: tuple[str, Mount] | None = None
    _grant: tuple[Operation, Decision | None, str] | None = None
    _is_allowed = True

    def __init__(self, source: AuditSource, request: Request, now: Callable[[], datetime], node_id: str = "") -> None:
        self._source = source
        self._request = request
        self._now = now
        self._node_id = node_id
        self._broker: AuditBroker | None = None
        self._hasher: Hasher | None = None
        self._hashed_data: tuple[Any] | None = None
        self._noted: AuditEntry | None = None
        self._like: AuditEntry | None = None
        self._decision_broker: AuditBroker | None = None
        """The broker whose devices have been sent the request's entry."""
        self._decided = False
        self._deciding: asyncio.Future[bool] | None = None
        self._decision_failure: AuditFailed | None = None
        self._noted_as_is = False
        self._audit_caller: AuditCaller | None = None
        self._vault: VaultFields | None = None
        self.token: TokenEntry | None = None
        """The request's token entry, once it is authenticated."""
        self.identity_policies: tuple[str, ...] = ()
        """The policies from the token's entity, once they are loaded."""
        self.namespace_path: NamespacePath | None = None
        """The request's namespace and relative path, once they are resolved."""
        self.issued_token: TokenEntry | None = None
        """The token that a login created. The response entry shows it."""
        self.clear_keys: tuple[Sequence[str], Sequence[str]] = (), ()
        """The request and response fields that the mount is tuned to record in plaintext."""
        self.network_rule = ""
        """The network rule whose staged (report-only) address list would have denied the request."""
        self.effects: tuple[tuple[str, str], ...] = ()
        """The name and canonical path of each effect: an operation that the request performs besides its own."""
        self.approved: AuditTrail | None = None
        """If this request executes an approved request, the audit trail of that request, which gets the same outcome.
        """
        self.delegated: dict[Hashable, tuple[AuditTrail, HoldfastError | None]] | None = None
        """The trails of the requests that the handler made for the caller, each with the error that rejected it.

        The others get this request's error, or an empty response.
        """
        self._subrequests: dict[tuple[str, bool], Sequence[bytes]] | None = None

    def note_effect(self, name: str, path: str) -> None:
        """Add to the unwritten audit entries an operation that the request performs besides that of its own path."""
        if self._hasher is not None and len(self.effects) < EFFECTS_MAX and (name, path) not in self.effects:
            self.effects += ((name, path),)

    async def note_subrequest(
        self, request: Request, namespace_path: NamespacePath, outcome: Response | HoldfastError
    ) -> None:
        """Add the two entries of a subrequest, to be recorded with this request's outcome.

        A handler may run several times, so only the first success and the first failure on each path are recorded.
        """
        key = namespace_path.path, isinstance(outcome, Response)
        if self._hasher is None or key in (self._subrequests or ()):
            return
        trail = self.another(request)
        shared = self.audit_context()
        trail.resume(shared._replace(namespace_path=namespace_path, clear_keys=((), ()), effects=(), vault=None))
        lines = trail.lines_of(await trail.prehash(outcome) if isinstance(outcome, Response) else outcome)
        self._subrequests = self._subrequests or {}
        self._subrequests[key] = lines

    def take_subrequest_lines(self) -> Sequence[bytes]:
        """Return the lines that `note_subrequest` collected, once."""
        collected, self._subrequests = self._subrequests or {}, None
        return [line for lines in collected.values() for line in lines]

    def another(self, request: Request) -> AuditTrail:
        """Return a new trail for a related request."""
        return AuditTrail(self._source, request, self._now, self._node_id)

    async def prepare(self, txn: Transaction) -> None:
        """Load the enabled devices and the audit key, while the node is unsealed."""
        self._noted_as_is = False
        self._audit_caller = self._vault = None
        self.effects = ()  # those of an earlier evaluation must not be cached with this one's decision
        self._broker = await self._source.current(txn)
        if self._broker.active:
            load = hasher_loader(keeps_accessors=self._broker.shows_accessors)
            self._hasher = await txn.parsed(KEY_PATH, load)

    async def note_route(self, txn: Transaction, found: MatchedPath | HoldfastError) -> None:
        """Note the request's route and mount, which entries show. `namespace_path` must be set."""
        place = self.namespace_path
        if self._hasher is None or place is None or place.missing:
            return
        if isinstance(found, MatchedPath) and found.mount is not None:
            mount: tuple[str, Mount] | None = found.mount_path, found.mount
        else:
            mount = vault_format.find_mount(
                place.path, await built_in_mounts(txn.view(place.scope.shared()), place.scope)
            )
            if mount is None and (table := await find_mount_table(txn, place.scope)) is not None:
                mount = vault_format.find_mount(place.path, table.mounts)
        self._found = found
        self._mount = mount and (place.scope.path + mount[0], mount[1])
        self._vault = None

    def note_grant(self, operation: Operation, decision: Decision | None = None, token_namespace: str = "") -> None:
        """Note the effective operation, and the policy decision once it is known. Entries show them."""
        self._grant = (operation, decision, token_namespace)
        self._vault = None

    def _vault_fields(self) -> VaultFields:
        if self._vault is None:
            operation, decision, token_namespace = self._grant or (self._request.operation, None, "")
            self._vault = vault_format.vault_fields(operation, self._found, self._mount, decision, token_namespace)
        return self._vault

    def record_caller(self, describe: Callable[[Hasher, str], AuditCaller]) -> None:
        """Set the `auth` object of this request's audit entries from a cache.

        describe: receives the hasher and the request's token.
        """
        if self._hasher is not None:
            self._audit_caller = describe(self._hasher, self._request.token)

    def audit_context(self) -> AuditContext:
        """Return the audit devices and caller details, to cache for later requests with this token and path."""
        return AuditContext(
            self._broker,
            self._hasher,
            self.token,
            self.identity_policies,
            self.namespace_path,
            self.clear_keys,
            None if self._hasher is None else self._caller(self._hasher),
            self.effects,
            None if self._hasher is None else self._vault_fields(),
        )

    def resume(self, audit_context: AuditContext) -> None:
        """Restore the audit state that was cached with the authorization decision of an identical request."""
        self._noted_as_is = False
        (
            self._broker,
            self._hasher,
            self.token,
            self.identity_policies,
            self.namespace_path,
            self.clear_keys,
            self._audit_caller,
            self.effects,
            self._vault,
        ) = audit_context

    def decided(self, error: HoldfastError | None = None, at: datetime | None = None) -> None:
        """Note that the request was allowed, or why not. The entry is recorded with the outcome at the latest.

        at: the time of the decision, if it was not just now.
        """
        if self._hasher is not None and not self._decided and self._noted is None:
            self._noted = self._entry("request", self._hasher, error, None, at)
            self._noted_as_is = True
        elif self._like is not None and self._decision_broker is not self._broker:
            self._repeat_decision()

    def _repeat_decision(self) -> None:
        """Send the request's entry to the devices that only a later evaluation saw, as on a follower that lagged."""
        assert self._like is not None
        if self._broker is not None and self._decision_broker is not None:
            self._broker.send_to_new_devices(self._like.encode(), self._decision_broker)
        self._decision_broker = self._broker

    async def decision(self) -> None:
        """Record the noted decision, or else that the request was allowed, before any change. Raises AuditFailed.

        A failure is raised again by later calls, because the error of an evaluation with outdated reads is discarded.
        """
        if self._decision_failure is not None:
            raise self._decision_failure
        self.begin_decision()
        if self._deciding is not None:
            begun, self._deciding = self._deciding, None
            try:
                await self.recorded(begun)
            except AuditFailed as error:
                self._decision_failure = error
                raise

    def begin_decision(self) -> None:
        """Start writing the audit entry that says the request was allowed. `decision` waits for the write."""
        self.decided()
        if self._noted is not None:
            assert self._broker is not None, "a noted entry implies a broker"
            self._like, self._noted, self._decided = self._noted, None, True
            self._decision_broker = self._broker
            if self._broker.active:
                self._deciding = self._broker.begin((self._like.encode(),), is_decision=True)

    def abandoned(self) -> None:
        """Write the pending audit entry (allowed or denied) of a cancelled request."""
        if self._noted is not None and self._broker is not None:
            self._broker.begin((self._noted.encode(),), is_decision=True)
            self._noted = None
            self._decided = True

    def close(self, reason: str) -> None:
        """If `begin_decision` wrote the request's entry, add a response entry that says why it had no effect here."""
        if self.approved is not None:
            self.approved.close(reason)
            self.approved = None
        if self._like is not None and self._broker is not None:
            if self._decision_broker is not self._broker:
                self._repeat_decision()
            entry = msgspec.structs.replace(
                self._like,
                type="response",
                time=rfc3339(self._now()),
                error=reason,
                phrase=reason.lower().replace("_", " "),
            )
            self._broker.begin((entry.encode(),))
            self._like = self._deciding = self._decision_failure = None
            self._decided = False  # another attempt gets its own entries

    async def outcome(self, *, response: Response | None = None, error: HoldfastError | None = None) -> None:
        """Write the response's audit entry, and wait for the request's if it is in flight. Raises AuditFailed."""
        if response is not None:
            response = await self.prehash(response)
        begun = self.begin_outcome(response=response, error=error)
        deciding, self._deciding = self._deciding, None
        for entries in (deciding, begun):
            if entries is not None:
                await self.recorded(entries)

    async def prehash(self, response: Response) -> Response:
        """Return the response to audit, with data of many values hashed in a worker thread."""
        try:
            return await prehash(self._hasher, response, self.clear_keys[1])
        except asyncio.CancelledError:
            self.abandoned()
            raise

    def begin_outcome(
        self, *, response: Response | None = None, error: HoldfastError | None = None
    ) -> asyncio.Future[bool] | None:
        """Start recording the outcome. Return a future for `recorded`, or None if there is nothing to record."""
        lines = self.lines_of_outcome(response=response, error=error)
        return self._broker.begin(lines) if lines and self._broker is not None else None

    @property
    def broker(self) -> AuditBroker | None:
        """The audit broker, once `prepare` has run."""
        return self._broker

    def lines_of(self, outcome: Response | HoldfastError) -> Sequence[bytes]:
        """Call `lines_of_outcome` for a response or an error."""
        if isinstance(outcome, Response):
            return self.lines_of_outcome(response=outcome)
        return self.lines_of_outcome(error=outcome)

    def lines_of_outcome(
        self, *, response: Response | None = None, error: HoldfastError | None = None
    ) -> Sequence[bytes]:
        """Return the lines that the caller must record through `broker` before it reveals the outcome."""
        if self._hasher is None or self._broker is None or not self._broker.active:
            return ()
        self.decided(error)
        entry = self._entry("response", self._hasher, error, response)
        lines = (entry.encode(),) if self._noted is None else (self._noted.encode(), entry.encode())
        self._noted = None
        self._decided = True
        if self._subrequests is None and self.approved is None and self.delegated is None:
            return lines
        approved: Sequence[bytes] = ()
        if self.approved is not None:
            self.approved._broker = self._broker  # noqa: SLF001  (the last evaluation may not have reached that trail)
            approved = self.approved.lines_of_outcome(response=response, error=error)
        return (*lines[:-1], *self.take_subrequest_lines(), *self._delegated_lines(error), *approved, lines[-1])

    def _delegated_lines(self, error: HoldfastError | None) -> Sequence[bytes]:
        lines: list[bytes] = []
        for trail, own_error in (self.delegated or {}).values():
            failure = own_error or error
            lines += trail.lines_of_outcome(response=None if failure else Response(), error=failure)
        self.delegated = None
        return lines

    async def recorded(self, begun: asyncio.Future[bool]) -> None:
        """Wait until a device has stored the entries. begun: the result of `begin_outcome`. Raises AuditFailed."""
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
        vault = self._vault_fields()
        if kind == "request":
            self._is_allowed = not vault_format.is_denial(error)
        if kind == "request" and self._is_allowed:
            outcome = {}  # as in Vault, only a denial is an error of the request entry
        else:
            logged = response and vault_format.with_tokens(response, self._request, self.issued_token)
            outcome = _outcome_fields(hasher, vault, error or logged, self.clear_keys[1], is_allowed=self._is_allowed)
        if like is not None and self._noted_as_is and self.issued_token is None:  # reuse the unchanged parts
            if like.error:
                outcome = {"error": "", "phrase": ""} | outcome
            return msgspec.structs.replace(
                like,
                type=kind,
                time=rfc3339(self._now()),
                effects=self.effects,
                network_rule=self.network_rule,
                **outcome,
            )
        request = self._request
        namespace_path = self.namespace_path or NamespacePath(
            ROOT, "/".join(part for part in (request.namespace, request.path) if part)
        )
        if self._hashed_data is None:
            self._hashed_data = (self._hash_data(hasher, vault),)
        return AuditEntry(
            type=kind,
            time=rfc3339(at or self._now()),
            request_id=request.id,
            operation=vault.operation if like is None else like.operation,  # search pairs the entries by it
            path=_logged_path(namespace_path.path, request.operation),
            namespace_id=namespace_path.scope.id,
            namespace_path=namespace_path.scope.path,
            node_id=self._node_id,
            remote_address=request.remote_address,
            forwarded_by=request.forwarded_by,
            certificate=serial_number(request.certificates[0]) if request.certificates else "",
            headers=describe_headers(hasher, request.headers) if request.headers else None,
            caller=self._caller(hasher) if response is None else self._caller_of(hasher, response),
            data=self._hashed_data[0],
            network_rule=self.network_rule,
            effects=self.effects,
            vault=vault,
            wrap_ttl_s=request.wrap_ttl_s,
            uri=request_uri(hasher, request, vault, self.clear_keys[0]) if request.headers else "",
            is_allowed=self._is_allowed,
            **outcome,
        )

    def _hash_data(self, hasher: Hasher, vault: VaultFields) -> Any:
        if is_prepared(self._request):  # too many values to hash individually
            return hasher.hash(canonical_json(self._request))
        return hash_parameters(hasher, self._request.data, self.token, self.clear_keys[0], vault)

    def _caller(self, hasher: Hasher) -> AuditCaller:
        """Return the caller part of an entry."""
        if self._audit_caller is not None:
            return self._audit_caller
        return describe_caller(hasher, self._request.token, self.token, self.identity_policies)

    def _caller_of(self, hasher: Hasher, response: Response) -> AuditCaller:
        """Return the caller part of a response entry. That of a login shows the new token."""
        if self.issued_token is None:
            return self._caller(hasher)
        auth = response.auth or {}
        issued = describe_caller(
            hasher, auth.get("client_token", ""), self.issued_token, auth.get("identity_policies") or ()
        )
        return msgspec.structs.replace(issued, in_request=self._caller(hasher).in_request)


def hash_parameters(
    hasher: Hasher, data: dict[str, Any], token: TokenEntry | None, clear: Sequence[str], vault: VaultFields
) -> Any:
    """Hash a request's parameters for its audit entries.

    token: None if the request has no valid token.
    clear: the names of the fields that the audit log records in plaintext.
    """
    if token is None:
        return _scrub_unauthenticated(hasher, data, clear)
    return vault_format.reveal_numbers(_scrubbed(hasher, data, clear), data, vault.numbers)


def _logged_path(path: str, operation: Operation) -> str:
    """Return a request's path as Vault logs it: that of a list ends in "/"."""
    return f"{path}/" if operation is Operation.LIST and not path.endswith("/") else path


def _outcome_fields(
    hasher: Hasher,
    vault: VaultFields,
    outcome: Response | HoldfastError | None,
    clear: Sequence[str],
    *,
    is_allowed: bool,
) -> dict[str, Any]:
    """Return the entry fields that describe a response or an error."""
    if outcome is None:
        return {}
    if isinstance(outcome, HoldfastError):
        phrase = vault_format.error_phrase(outcome, vault, is_allowed=is_allowed)
        return {"error": outcome.reason, "phrase": phrase}
    fields = {
        "response": hashed(hasher, outcome, clear, vault.numbers),
        "lease_id": outcome.lease_id,
        "wrap_info": _wrapping(hasher, outcome),
    }
    if outcome.auth or outcome.warnings:
        fields["in_response"] = vault_format.describe_response(hasher, outcome)
    return fields


def describe_headers(hasher: Hasher, headers: Sequence[AuditedHeader]) -> dict[str, list[str]]:
    """Group the audited request headers by name, and hash the values that are configured to be hashed."""
    described: dict[str, list[str]] = {}
    for name, value, is_hashed in headers:
        if name != URI_HEADER:
            described.setdefault(name, []).append(hasher.hash(value) if is_hashed else value)
    return described


class _Prehashed(dict[str, Any]):
    """A placeholder for response data that is already hashed. Its "hashed" key holds the audit entry's value."""


async def prehash(hasher: Hasher | None, response: Response, clear: Sequence[str]) -> Response:
    """Hash a response's data in the JSON thread if it has many values, so that auditing does not block the event loop.

    Return a response that produces the same audit entry.
    clear: the names of the fields that the audit log records in plaintext.
    """
    if hasher is None or (response.derived and hasher in response.derived and not clear):
        return response
    if not is_expensive_value(response.data):
        return response
    hashed_data = await json_worker.run(_scrubbed, hasher, response.data, clear)
    return msgspec.structs.replace(response, data=_Prehashed(hashed=hashed_data), derived=None)


def hashed(hasher: Hasher, response: Response, clear: Sequence[str], numbers: Set[str]) -> Any:
    """Return a response's hashed data. The result is `Hashed` if it is cached for identical responses.

    clear: the names of the fields that the audit log records in plaintext. numbers: the same for integers.
    """
    if response.raw is not None:
        return {"raw": hasher.hash(response.raw.body.decode("latin-1"))}
    if response.stored_data is not None:
        return hasher.hash(response.stored_data.text.decode())
    if (derived := response.derived) is not None and not clear and response.auth is None:
        if (cached := derived.get(hasher)) is None:
            cached = vault_format.reveal_numbers(_scrubbed(hasher, response.data, clear), response.data, numbers)
            if isinstance(cached, dict) and len(encoded := msgspec.json.encode(cached)) <= _CACHED_BYTES_MAX:
                cached = derived[hasher] = Hashed(encoded)
        return cached
    if response.audit_as_one_hash and type(response.data) is not _Prehashed:
        return hasher.scrub(response.data, AS_ONE_HASH)
    return vault_format.reveal_numbers(_scrubbed(hasher, response.data, clear), response.data, numbers)


def _scrubbed(hasher: Hasher, data: dict[str, Any] | None, clear: Sequence[str]) -> Any:
    if not data:
        return data
    if type(data) is _Prehashed:
        return data["hashed"]
    for name, value in tuple(data.items()):
        if type(value) is StoredJson:  # with too many values, its text gets a single hash
            data = {**data, name: value.text.decode() if has_many_values(value.text) else loads(value.text)}
    scrubbed = hasher.scrub(data)
    if not clear or not isinstance(scrubbed, dict):
        return scrubbed
    return {name: data[name] if name in clear else value for name, value in scrubbed.items()}


def _scrub_unauthenticated(hasher: Hasher, data: dict[str, Any], clear: Sequence[str]) -> Any:
    """Hash request data for the audit log, with the limits for a request without a valid token.

    clear: the names of the fields that the audit log records in plaintext.
    """
    if not UNAUTHENTICATED.covers(data):
        return hasher.scrub(data, UNAUTHENTICATED)
    short = [name for name in clear if len(dumps(data.get(name))) <= _UNAUTHENTICATED_CLEAR_CHARS_MAX]
    return _scrubbed(hasher, data, short)


def _wrapping(hasher: Hasher, response: Response) -> Any:
    """Return a response's `wrap_info` with the token and the accessors hashed."""
    if response.wrap_info is None:
        return None
    info = {
        name: hasher.accessor(name, value) if name in ("accessor", "wrapped_accessor") else value
        for name, value in response.wrap_info.items()
    }
    if "token" in info:
        info["token"] = hasher.hash(info["token"])
    return info


def serial_number(certificate: str) -> str:
    """Return the serial number of a PEM certificate, as an entry shows it."""
    try:
        return str(load_pem_certificate(certificate).serial_number)
    except ValueError, x509.InvalidVersion:
        return "unreadable"
