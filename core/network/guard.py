"""Network rules on the request path: asked in the request's own transaction, before its token.

So a rule that was set holds for every request that begins after it, on every node, and a write has the rules that let
it in among its preconditions. While access is open (break-glass), rules refuse nothing and are reported as staged ones
are.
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
"""Called with the rule's name, the id of its namespace, and "enforced", "staged" or "open" (break-glass)."""

log = structlog.stdlib.get_logger(__name__)


def rules_path(scope: Scope) -> str:
    """Where a namespace's rules are."""
    return f"{scope.shared(NETWORK_NAME)}/{RULES_NAME}"


def _compiled(record: bytes | None) -> Compiled | None:
    return None if record is None else Compiled(NetworkRules.decode(record))


class NetworkGuard:
    """See the module. on_refused: for metrics. event: called with what is to be audited."""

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
        """Until when access is open, in Unix time, as far as this node has seen; 0 while it is not."""
        self._watch(self._open, self._runtime.now())
        return 0.0 if self._open is None else float(self._open.until)

    async def check(self, call: Call, txn: Transaction, namespaces: Namespaces) -> None:
        """Raises PermissionDenied when a rule refuses the request's address."""
        place, now = call.place, self._runtime.now()
        refused: tuple[str, Scope] | None = None
        staged: tuple[str, Scope, tuple[str, ...]] | None = None
        for scope in namespaces.from_root(place.scope):
            rules = await txn.parsed(rules_path(scope), _compiled)
            if scope.is_root:
                self._watch(None if rules is None else rules.break_glass, now)
            call.guarded |= rules is not None
            if not rules:
                continue
            address = address_of(call.request.remote_address)
            path = (place.scope.path + place.path)[len(scope.path) :]
            if (name := rules.refusing(path, address)) is not None:
                refused = name, scope
                break
            if staged is None and (found := rules.would_refuse(path, address)) is not None:
                staged = found[0], scope, found[1]
        if refused is not None:
            self._refuse(call, *refused, now)
        elif staged is not None:
            name, scope, texts = staged
            self._note(call, name, scope, texts, "staged", now)

    def forget(self) -> None:
        """Drop what was counted."""
        self.report.forget()

    def _refuse(self, call: Call, name: str, scope: Scope, now: datetime) -> None:
        if self._open is not None:
            self._note(call, name, scope, "open", "open", now)
            return
        if call.place.scope.is_root and call.place.path == MOUNT + BREAK_GLASS:
            return  # its handler asks for a token that share holders made a moment ago
        self._note(call, name, scope, "enforced", "enforced", now)
        raise PermissionDenied(
            "permission denied: the network rules do not let this address use this path. Ask from an address that they"
            " allow, or see 'Clients are cut off' in the operations manual"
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
        if first:  # the report and the metrics have the others
            log.warning("network_rule_refuses", rule=name, namespace=scope.id, mode=mode)

    def _watch(self, stored: BreakGlass | None, now: datetime) -> None:
        """Record when access is opened and when that ends."""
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
