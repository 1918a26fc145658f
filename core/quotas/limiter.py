"""Rate limits, applied before authentication and before a request is forwarded.

Each node limits the requests that it receives from clients, using its local copy of the quotas; forwarded requests were
counted by the first node. One quota applies per namespace, and those of ancestor namespaces apply too, so a tenant
cannot raise its own limit. A request takes a token from all applicable buckets or from none.

Limits count per address (`ip`; per /64 for IPv6) or in total (`none`), on the node that receives the request, with that
node's applied quotas. As in Vault, each node counts separately: a limit of 100 lets three nodes serve 300. A
cluster-wide count would need a write, or shares that are wrong under uneven load.

The most specific limit in a namespace applies, even if it is higher than a broader one. `sys/quotas/` and break-glass
are exempt, so that a limit can always be removed. A rejection states when the next token is available. The SDK waits
that long plus jitter, or fails immediately if that exceeds its deadline.

Rejected: grouping by entity (unknown before authentication).
"""

import ipaddress
import math
from collections.abc import Callable, Hashable, Mapping, Sequence
from functools import lru_cache
from typing import NamedTuple

from holdfast.cluster.runtime import Runtime
from holdfast.core.imports.state import Phase, import_state
from holdfast.core.mounts.scope import ROOT, Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin.internal.hooks import Hooks
from holdfast.core.quotas.login_roles import find_login_role
from holdfast.core.quotas.rules import Config, Quotas, RateLimit, Rules, exempt
from holdfast.core.quotas.token_buckets import Buckets, Exhausted, Limit
from holdfast.core.request import Request
from holdfast.proto.errors import InvalidArgument, Overloaded
from holdfast.storage.transaction import Transaction

QUOTAS_NAME, RULES_NAME = "quotas", "rules"

_NEVER_LIMITED = ("sys/quotas/", "sys/network-rules/break-glass")
"""The paths exempt from rate limits, so that a limit can always be removed and break-glass access always works."""

IPV6_NETWORK_BITS = 64
"""The IPv6 prefix length that identifies a client. One customer commonly has a whole /64."""


class Rejection(NamedTuple):
    """A rate limit's rejection. audit: whether to record it in the audit log."""

    error: Overloaded
    audit: bool


class AppliedQuota(NamedTuple):
    """A rate limit that applies to a request. bucket: the key of the token bucket that counts the request."""

    bucket: Hashable
    name: str
    scope: Scope
    limit: RateLimit
    config: Config

    @property
    def capacity(self) -> Limit:
        """The settings of the token bucket."""
        return Limit(self.limit.rate, self.limit.interval_s, self.limit.block_interval_s)


class _Compiled(NamedTuple):
    limits: Rules[RateLimit]
    exempt: Rules[RateLimit]
    absolute_exempt: Rules[RateLimit]
    config: Config


class RateLimiter:
    """Enforces rate limit quotas. on_rejected: called with the quota's name and its namespace ID."""

    def __init__(
        self,
        *,
        runtime: Runtime,
        on_rejected: Callable[[str, str], None] | None = None,
        buckets: Buckets | None = None,
    ) -> None:
        self._runtime = runtime
        self._on_rejected = on_rejected
        self._buckets = buckets or Buckets()

    @property
    def clients(self) -> int:
        """The number of token buckets in memory."""
        return len(self._buckets)

    def on_sealed(self, _reason: str) -> None:
        """Drop the buckets, which have the quotas' names and the clients' addresses."""
        self._buckets.clear()

    async def idle(self, txn: Transaction, request: Request) -> bool:
        """Return True if no rate limit can apply to a request: its namespace and all ancestors have none."""
        if (await txn.parsed(_ROOT_RULES, _compiled)).limits:
            return False
        namespaces = await stored_namespaces(txn)
        if not namespaces.by_path:
            return True
        try:
            scope = namespaces.locate_request(request).scope
        except InvalidArgument:
            return False
        for ancestor in namespaces.from_root(scope)[1:]:
            if (await txn.parsed(rules_path(ancestor), _compiled)).limits:
                return False
        return True

    async def admit_all(self, reads: Sequence[Request], txn: Transaction) -> list[bool]:
        """Count each read that its rate limits allow, and return which those are. `admit` reports a rejection."""
        buckets = [[(quota.bucket, quota.capacity) for quota in await self.quotas_of(read, txn)] for read in reads]
        return [exhausted is None for exhausted in await self.take_all(buckets)]

    async def admit(
        self,
        request: Request,
        txn: Transaction,
        counted: set[Hashable] | None = None,
        *,
        methods: Mapping[str, Hooks] | None = None,
    ) -> Rejection | None:
        """Count a request. Return None if it is allowed, and otherwise the rejection with its retry delay.

        counted: for a step of another request, the buckets that have counted it already. Its own are added.
        methods: the auth methods' hooks by type, if the request can be a login.
        """
        if await self.idle(txn, request):
            return None
        quotas = [quota for quota in await self.quotas_of(request, txn, methods) if quota.bucket not in (counted or ())]
        buckets = [(quota.bucket, quota.capacity) for quota in quotas]
        if not buckets or (exhausted := await self.take(buckets)) is None:
            if counted is not None:
                counted.update(quota.bucket for quota in quotas)
            return None
        if (await import_state(txn)).phase is Phase.IMPORTING:  # imported quotas must not throttle the import itself
            return None
        quota = quotas[exhausted.place]
        if self._on_rejected is not None:
            self._on_rejected(quota.name, quota.scope.id)
        return _rejection(quota.limit, quota.config, exhausted.wait_s)

    async def quotas_of(
        self, request: Request, txn: Transaction, methods: Mapping[str, Hooks] | None = None
    ) -> list[AppliedQuota]:
        """Return the rate limits that apply to a request, at most one for each namespace."""
        namespaces = await stored_namespaces(txn)
        place = namespaces.locate_request(request)
        if place.path.startswith(_NEVER_LIMITED):
            return []
        if (await txn.parsed(_ROOT_RULES, _compiled)).absolute_exempt.deciding(place.scope.path + place.path):
            return []
        quotas, role = [], None
        for scope in namespaces.from_root(place.scope):
            rules = await txn.parsed(rules_path(scope), _compiled)
            if not rules.limits:
                continue
            path = (place.scope.path + place.path)[len(scope.path) :]
            if role is None and rules.limits.has_roles:
                role = await find_login_role(request, place, txn, methods or {}, self._runtime)
            matched = rules.limits.deciding(path, role or "")
            if matched is None or rules.exempt.deciding(path) is not None:
                continue
            name, limit = matched
            client = client_of(request.remote_address) if limit.group_by == "ip" else ""
            # A changed limit gets new buckets, so that raising it releases the clients that it has blocked.
            bucket = (scope.id, name, client, limit.rate, limit.interval_s, limit.block_interval_s)
            quotas.append(AppliedQuota(bucket, name, scope, limit, rules.config))
        return quotas

    async def take(self, buckets: Sequence[tuple[Hashable, Limit]]) -> Exhausted | None:
        """Take a token from all of these buckets or from none. A worker process uses those of the main process."""
        return self._buckets.take(buckets, self._runtime.monotonic())

    async def take_all(self, requests: Sequence[Sequence[tuple[Hashable, Limit]]]) -> list[Exhausted | None]:
        """Call `take` with the buckets of each request."""
        return [await self.take(buckets) for buckets in requests]


def _rejection(limit: RateLimit, config: Config, wait_s: float) -> Rejection:
    wait_ms = math.ceil(wait_s * 1000)
    details = {}
    if config.headers:
        details = {"limit": f"{limit.rate:g}", "interval_s": str(limit.interval_s), "reset_ms": str(wait_ms)}
    error = Overloaded(
        f"a rate limit quota rejected the request: retry after {wait_ms / 1000:.3g} s, or ask for a higher limit",
        retry_after_ms=wait_ms,
        details=details,
    )
    return Rejection(error, config.audit)


def _compiled(record: bytes | None) -> _Compiled:
    quotas = Quotas.decode(record)
    config = quotas.config
    return _Compiled(
        Rules(quotas.rate_limits.items()), exempt(config.exempt_paths), exempt(config.absolute_exempt_paths), config
    )


def rules_path(scope: Scope) -> str:
    """Return the storage path of a namespace's quotas."""
    return f"{scope.shared(QUOTAS_NAME)}/{RULES_NAME}"


_ROOT_RULES = rules_path(ROOT)


@lru_cache(maxsize=1024)
def client_of(remote_address: str) -> str:
    """Return the key that identifies a client: its IPv4 address or its IPv6 network."""
    host = remote_address.rpartition(":")[0] or remote_address
    try:
        address = ipaddress.ip_address(host.strip("[]"))
    except ValueError:
        return ""
    if isinstance(address, ipaddress.IPv6Address):
        if address.ipv4_mapped is not None:
            return str(address.ipv4_mapped)
        return f"{int(address) >> (128 - IPV6_NETWORK_BITS):x}/"
    return host
