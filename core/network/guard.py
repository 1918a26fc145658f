"""Enforces network rules, in the request's own transaction and before authentication.

A new rule therefore applies to every later request on every node, and the rules are preconditions of a write. During
break-glass access, rules deny nothing and are reported like staged rules.

Rules also cover token-authorized node operations, but not key share ceremonies or joining nodes, which have other
credentials. The most specific rule of each namespace from the root down applies. An unknown address matches no list.

A rule also applies to a request's effects, its subrequests and its objects: each capture of the path is checked as
`<mount>/<capture>`, so `secret/app` covers `secret/data/app`, unless the capture begins like one of the mount's routes.
Under `auth/` and on caseless paths, the lowercase rules must allow the lowercase path too. `matching.py` finds rules
that match no request.

Break-glass. If the rules lock out everyone, recovery must not depend on an address or on a single token. It requires a
root token that share holders generated in the last 15 minutes (`generate-root`, which rules do not block), used at the
one exempt path, `sys/network-rules/break-glass`. All rules are then reported as staged for up to 24 h. Each node audits
`break_glass_open` and `break_glass_ended`. `holdfast network-rule list` and a gauge show the state; `holdfast status`
does not, since it needs no token.

Rejected: always allowing loopback (behind a local proxy, every client is loopback); an admin socket (root on one
machine would replace a quorum of share holders); a stored cluster-wide report (a write per denied read); a local
suspension at a performance secondary without its primary (the primary could neither list nor end it).
"""

from collections.abc import Callable, Sequence
from datetime import datetime
from typing import NamedTuple

import structlog

from holdfast.cluster.runtime import Runtime
from holdfast.core.mounts.router import MatchedPath
from holdfast.core.mounts.scope import ROOT, Scope
from holdfast.core.mounts.table import AUTH_PREFIX
from holdfast.core.namespaces import Namespaces
from holdfast.core.namespaces.table import NamespacePath, stored_namespaces
from holdfast.core.network.report import Report
from holdfast.core.network.rules import Address, BreakGlass, Compiled, NetworkRules, address_of
from holdfast.core.pipeline.call import Call, HandOver, Target
from holdfast.proto.errors import HoldfastError
from holdfast.storage.transaction import Transaction

NETWORK_NAME, RULES_NAME = "network", "rules"

MOUNT = "sys/network-rules/"
BREAK_GLASS = "break-glass"

NETWORK_DENIAL = (
    "the network rules do not allow this address to use this path. Send the request from an allowed address, or see"
    " 'Clients are cut off' in the operations manual"
)

DenialListener = Callable[[str, str, str], None]
"""Called when a network rule denies or would deny a request.

The arguments are the rule's name, its namespace ID, and "enforced", "staged" (report-only) or "open" (suspended by
break-glass access).
"""

log = structlog.stdlib.get_logger(__name__)


def rules_path(scope: Scope) -> str:
    """Return the storage path of a namespace's network rules."""
    return f"{scope.shared(NETWORK_NAME)}/{RULES_NAME}"


def _compiled(record: bytes | None) -> Compiled | None:
    return None if record is None else Compiled(NetworkRules.decode(record))


class Denial(NamedTuple):
    """A rule that denies an address, and its namespace. staged: its CIDRs, if it only reports the denial."""

    name: str
    scope: Scope
    staged: tuple[str, ...] | None = None


def ignores_case(found: MatchedPath | HoldfastError | None, path: str) -> bool:
    """Return whether another spelling of a request's path may name the same object.

    That is assumed for every auth method, because an identity provider decides which usernames are the same.
    """
    return (isinstance(found, MatchedPath) and found.spec.caseless) or path.startswith(AUTH_PREFIX)


async def read_suspension_end(txn: Transaction) -> float:
    """Return the stored end of break-glass access as a Unix time, which may have passed; 0 if there is none."""
    rules = await txn.parsed(rules_path(ROOT), _compiled)
    return 0.0 if rules is None or rules.break_glass is None else float(rules.break_glass.until)


async def find_denial(
    txn: Transaction,
    place: NamespacePath,
    address: Address | None,
    path: str | None,
    aliases: Sequence[str],
    *,
    is_caseless: bool,
) -> Denial | None:
    """Return an enforced rule that denies an address, or else a staged one. See `NetworkGuard.allows`."""
    queries = [*([] if path is None else [(path, False)]), *((alias, True) for alias in aliases)]
    staged = None
    for scope in (await stored_namespaces(txn)).from_root(place.scope):
        exact = await txn.parsed(rules_path(scope), _compiled)
        if not exact:
            continue
        base = place.scope.path[len(scope.path) :]
        for rules, spell in ((exact, str), (exact.lowercase, str.lower)) if is_caseless else ((exact, str),):
            for query, is_alias in queries:
                full, own = spell(base + query), spell(base + place.path) if is_alias else None
                if (name := rules.find_enforced_denial(full, address, unless_covers=own)) is not None:
                    return Denial(name, scope)
                if staged is None and (matched := rules.find_denying_rule(full, address, unless_covers=own)):
                    staged = Denial(matched[0], scope, matched[1])
    return staged


class NetworkGuard:
    """Checks requests against the network rules. on_rejected: for metrics. event: records an audit event."""

    def __init__(
        self,
        *,
        runtime: Runtime,
        on_rejected: DenialListener | None = None,
        event: Callable[..., object] | None = None,
    ) -> None:
        self.report = Report()
        self._runtime = runtime
        self._on_rejected = on_rejected
        self._event = event
        self._open: BreakGlass | None = None

    @property
    def open_until(self) -> float:
        """The Unix time at which the emergency suspension of network rules ends, as this node knows it; 0 if none."""
        self._track_break_glass(self._open, self._runtime.now())
        return 0.0 if self._open is None else float(self._open.until)

    async def has_rules(self, txn: Transaction, namespaces: Namespaces, scope: Scope) -> bool:
        """Return whether a namespace or one of its ancestors has network rules."""
        found = False
        for ancestor in namespaces.from_root(scope):
            rules = await txn.parsed(rules_path(ancestor), _compiled)
            if ancestor.is_root and (rules is not None or self._open is not None):
                self._track_break_glass(None if rules is None else rules.break_glass, self._runtime.now())
            found |= rules is not None
        return found

    async def has_rules_within(self, target: Target, mount_path: str) -> bool:
        """Return whether a rule may distinguish between the paths of a mount in the request's namespace."""
        own = target.namespace_path.scope
        for scope in (await stored_namespaces(target.txn)).from_root(own):
            rules = await target.txn.parsed(rules_path(scope), _compiled)
            if rules is not None and rules.has_rules_below(own.path[len(scope.path) :] + mount_path):
                return True
        return False

    async def allows(
        self, target: Target, path: str | None, aliases: Sequence[str] = (), *, report: bool = False
    ) -> bool:
        """Return whether the request's address may use a path in the request's namespace.

        path: None to check only `aliases`.
        aliases: other paths by which a rule can name the request's objects. For these, a rule that also matches the
            request's own path is ignored, because the most specific rule for that path takes precedence over it.
        report: count a denial, also by a staged (report-only) rule, in the report, the metrics and the audit entry.
        """
        place = target.namespace_path
        address = address_of(target.call.request.remote_address)
        is_caseless = ignores_case(target.match, place.path)
        denial = await find_denial(target.txn, place, address, path, aliases, is_caseless=is_caseless)
        if denial is None:
            return True
        now = self._runtime.now()
        if denial.staged is None:
            return self._is_exempt(target, denial.name, denial.scope, now, report=report)
        if report:
            self._note(target.call, *denial, "staged", now)
        return True

    def clear_caches(self) -> None:
        """Clear this node's counts of the requests that network rules denied or would deny."""
        self.report.clear()

    def _is_exempt(self, target: Target, name: str, scope: Scope, now: datetime, *, report: bool) -> bool:
        """Return whether break-glass access overrides a rule that denies the request."""
        place = target.namespace_path
        if self._open is None and place.scope.is_root and place.path == MOUNT + BREAK_GLASS:
            return True  # its handler requires a newly generated root token
        if report:
            mode = "enforced" if self._open is None else "open"
            self._note(target.call, name, scope, mode, mode, now)
        return self._open is not None

    def _note(self, call: Call, name: str, scope: Scope, what: object, mode: str, now: datetime) -> None:
        if call.is_remote:  # the process that decides the request counts it
            raise HandOver
        if call.network_rule_counted:
            return
        call.network_rule_counted = True
        if mode != "enforced":
            call.trail.network_rule = name
        address = address_of(call.request.remote_address)
        first = self.report.note(scope.id, name, what, address, now, staged=mode != "enforced")
        if self._on_rejected is not None:
            self._on_rejected(name, scope.id, mode)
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
