"""Enforces network rules, in the request's own transaction and before authentication.

A new rule therefore applies to every later request on every node, and the rules are preconditions of a write. During
break-glass access, rules deny nothing and are reported like staged rules.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime

import structlog

from holdfast.cluster.runtime import Runtime
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces import Namespaces
from holdfast.core.network.report import Report
from holdfast.core.network.rules import BreakGlass, Compiled, NetworkRules, address_of
from holdfast.core.pipeline.call import Call
from holdfast.proto.errors import PermissionDenied
from holdfast.storage.transaction import Transaction

NETWORK_NAME, RULES_NAME = "network", "rules"

MOUNT = "sys/network-rules/"
BREAK_GLASS = "break-glass"

RefusalListener = Callable[[str, str, str], None]
"""Called with the rule's name, its namespace ID, and "enforced", "staged" or "open" (break-glass)."""

log = structlog.stdlib.get_logger(__name__)


def rules_path(scope: Scope) -> str:
    """Return the storage path of a namespace's network rules."""
    return f"{scope.shared(NETWORK_NAME)}/{RULES_NAME}"


def _compiled(record: bytes | None) -> Compiled | None:
    return None if record is None else Compiled(NetworkRules.decode(record))


class NetworkGuard:
    """Checks requests against the network rules. on_refused: for metrics. event: records an audit event."""

    def __init__(
        self,
        *,
        runtime: Runtime,
        on_refused: RefusalListener | None = None,
        event: Callable[..., None] | None = None,
    ) -> None:
        self.report = Report()
        self._runtime = runtime
        self._on_refused = on_refused
        self._event = event
        self._open: BreakGlass | None = None

    @property
    def open_until(self) -> float:
        """The Unix time at which break-glass access ends, as far as this node knows; 0 if it is not active."""
        self._track_break_glass(self._open, self._runtime.now())
        return 0.0 if self._open is None else float(self._open.until)

    async def check(self, call: Call, txn: Transaction, namespaces: Namespaces) -> None:
        """Raise PermissionDenied if an enforced rule denies the request's address."""
        place, now = call.namespace_path, self._runtime.now()
        refused: tuple[str, Scope] | None = None
        staged: tuple[str, Scope, tuple[str, ...]] | None = None
        for scope in namespaces.from_root(place.scope):
            rules = await txn.parsed(rules_path(scope), _compiled)
            if scope.is_root:
                self._track_break_glass(None if rules is None else rules.break_glass, now)
            call.guarded |= rules is not None
            if not rules:
                continue
            address = address_of(call.request.remote_address)
            path = (place.scope.path + place.path)[len(scope.path) :]
            if (name := rules.refusing(path, address)) is not None:
                refused = name, scope
                break
            if staged is None and (matched := rules.find_denying_rule(path, address)) is not None:
                staged = matched[0], scope, matched[1]
        if refused is not None:
            self._refuse(call, *refused, now)
        elif staged is not None:
            name, scope, cidrs = staged
            self._note(call, name, scope, cidrs, "staged", now)

    def forget(self) -> None:
        """Clear the report."""
        self.report.forget()

    def _refuse(self, call: Call, name: str, scope: Scope, now: datetime) -> None:
        if self._open is not None:
            self._note(call, name, scope, "open", "open", now)
            return
        if call.namespace_path.scope.is_root and call.namespace_path.path == MOUNT + BREAK_GLASS:
            return  # its handler requires a newly generated root token
        self._note(call, name, scope, "enforced", "enforced", now)
        raise PermissionDenied(
            "permission denied: the network rules do not allow this address to use this path. Send the"
            " request from an allowed address, or see 'Clients are cut off' in the operations manual"
        )

    def _note(self, call: Call, name: str, scope: Scope, what: object, mode: str, now: datetime) -> None:
        if call.noted:
            return
        call.noted = True
        if mode != "enforced":
            call.trail.network_rule = name
        address = address_of(call.request.remote_address)
        first = self.report.note(scope.id, name, what, address, now, staged=mode != "enforced")
        if self._on_refused is not None:
            self._on_refused(name, scope.id, mode)
        if first:  # later denials appear only in the report and the metrics
            log.warning("network_rule_refuses", rule=name, namespace=scope.id, mode=mode)

    def _track_break_glass(self, stored: BreakGlass | None, now: datetime) -> None:
        """Log and audit the start and the end of break-glass access."""
        active = stored if stored is not None and stored.until > now.timestamp() else None
        if active == self._open:
            return
        before, self._open = self._open, active
        if active is not None:
            log.critical("break_glass_open", until=active.until)
            self._audit("break_glass_open", until=str(active.until), reason=active.reason)
        elif before is not None:
            log.warning("break_glass_ended")
            self._audit("break_glass_ended", until=str(before.until))

    def _audit(self, name: str, **data: str) -> None:
        if self._event is not None:
            self._event(name, **data)
