"""The budget for the bytes that clients make a node hold, and each call's account with it. See DESIGN.md."""

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import NoReturn, Self

from holdfast.core.fairness.limit import Limit
from holdfast.core.fairness.queue import NODE, SLOTS_PER_RESERVED, Consumer, Tenant
from holdfast.core.fairness.tally import NamedTallies, Tally
from holdfast.core.request import Request
from holdfast.proto.errors import Overloaded

SMALL_BYTES = 8 * 1024
"""A request or a response of up to this size is never rejected. The limit on open calls bounds their sum."""

WRITE_RESPONSE_BYTES = 2 * 1024 * 1024
"""The room that a write needs for its response, whose size is known only after the commit."""

RETRY_AFTER_MS = 1000

READS = "reads"
"""The purpose of the records that a call has read for its response."""

_RESERVE_DIVISOR = 16
"""Only node operations may use the last 1/N of a pool."""

_UNSHARED_DIVISOR = 32
"""The first 1/N of a pool is counted without tenants, which saves finding them."""

FindTenant = Callable[[str, str, str, str], Awaitable[Tenant]]
"""`Inspector.tenant`."""


class Pool:
    """A limit on bytes that the tenants of a whole node share. purpose: describes it in errors."""

    def __init__(self, name: str, purpose: str, capacity: int, held: Tally, by_group: NamedTallies) -> None:
        self.held = held
        self._purpose = purpose
        self._by_group = by_group
        self._by_tenant = Counter[Tenant]()
        """This process's part."""
        self.limit = Limit(name, capacity, lambda: held.total, consumers=self._consumers, spans_processes=True)

    def is_contended(self, size: int) -> bool:
        """Return whether `size` more bytes need a tenant."""
        return self.held.total + size > self.limit.capacity // _UNSHARED_DIVISOR

    def has_room(self, tenant: Tenant | None, size: int) -> bool:
        """Return whether `size` more bytes fit in a tenant's share or, without a tenant, in the whole pool."""
        free = self.limit.capacity - self.held.total - size
        if tenant is not None:
            top_level, namespace, mount, client = map(self._by_group.total, self._groups(tenant))
            free -= self.limit.capacity // _RESERVE_DIVISOR
            free -= ((top_level + namespace) // 2 + mount + client) // SLOTS_PER_RESERVED
        return free >= 0

    def reject(self) -> NoReturn:
        """Raise Overloaded."""
        self.limit.note_reached()
        raise Overloaded(
            f"this node's buffer for {self._purpose} is full, or this client has used its share of it: finish"
            " other calls first, retry, or use another node",
            retry_after_ms=RETRY_AFTER_MS,
        )

    def held_by(self, tenant: Tenant) -> int:
        """Return the bytes that a client holds in a mount, in all processes."""
        return self._by_group.total(self._groups(tenant)[-1])

    def add(self, tenant: Tenant | None, size: int) -> None:
        """Count bytes, or release them if `size` is negative."""
        self.held.add(size)
        if tenant is None:
            return
        for group in self._groups(tenant):
            self._by_group.add(group, size)
        self._by_tenant[tenant] += size
        if not self._by_tenant[tenant]:
            del self._by_tenant[tenant]

    def _groups(self, tenant: Tenant) -> tuple[str, str, str, str]:
        top_level = f"{self.limit.name}\0{tenant.namespace.partition('/')[0]}"
        namespace = f"{top_level}\0{tenant.namespace}"
        mount = f"{namespace}\0{tenant.mount}"
        return top_level, namespace, mount, f"{mount}\0{tenant.client}"

    def _consumers(self) -> list[Consumer]:
        return [Consumer(tenant, size, 0, 0) for tenant, size in self._by_tenant.items()]


async def _find_no_tenant(*_: str) -> Tenant:
    return NODE


@dataclass(kw_only=True, eq=False, repr=False)
class ByteBudget:
    """Everything counts toward `total`. Partly received requests and unsent responses also have their own limits."""

    total: Pool
    incoming: Pool
    outgoing: Pool
    find_tenant: FindTenant = field(default=_find_no_tenant)

    def is_filling(self) -> bool:
        """Return whether a write might lack room for its response. No share ends below half of a pool."""
        return self.total.held.total > self.outgoing.limit.capacity // 2


class Account(ABC):
    """The bytes of one call. Within `with`, it is the `current_account`. At the end, it releases everything."""

    # The initial state is in class attributes, which cost nothing per call.
    request: Request | None = None
    """The call's latest request to the core, which determines its tenant."""
    uses_reserve = False
    """The call is a node operation."""
    has_effect = False
    """The call may have changed something, even if it is a read, so its response is not rejected."""
    has_written = False
    """It has sent a write, so the reads that complete its response are not rejected either."""
    full_pool: Pool | None = None
    """The pool that has rejected bytes of this call."""
    is_closed = False
    _tenant: Tenant | None = None
    _charges: Counter[tuple[str, Pool, Tenant | None]] | None = None

    budget: ByteBudget

    @abstractmethod
    def describe_caller(self) -> tuple[str, str, str, str]:
        """Return the namespace, path, token and address of a call that has not reached the core."""

    def __enter__(self) -> Self:
        _ACCOUNT.set(self)
        return self

    def __exit__(self, *_: object) -> None:
        """A task that the call has started keeps the account, so drop the request, and count nothing from now on."""
        self.is_closed = True
        self.request = None
        if self._charges:
            self.release()

    async def hold(self, purpose: str, size: int, pool: Pool | None = None, *, may_reject: bool = True) -> None:
        """Count bytes in the total, and in `pool`, until `release`. Raises Overloaded."""
        if self.budget.total.is_contended(size) or (pool is not None and pool.is_contended(size)):
            await self.find_tenant()
        self.hold_now(purpose, size, pool, may_reject=may_reject)

    def hold_now(self, purpose: str, size: int, pool: Pool | None = None, *, may_reject: bool = True) -> None:
        """Like `hold`, after `find_tenant`."""
        if self.is_closed:
            return
        pools = (self.budget.total,) if pool is None else (pool, self.budget.total)
        if may_reject and not self.has_written:
            for each in pools:
                if not each.has_room(None if self.uses_reserve else self._tenant, size):
                    self.full_pool = each
                    each.reject()
        if self._charges is None:
            self._charges = Counter()
        for each in pools:
            each.add(self._tenant, size)
            self._charges[purpose, each, self._tenant] += size

    def release(self, purpose: str | None = None) -> None:
        """Release the bytes that are held for a purpose, by default all."""
        if not self._charges:
            return
        for charge in list(self._charges):
            held_for, pool, tenant = charge
            if purpose in (None, held_for):
                pool.add(tenant, -self._charges.pop(charge))

    async def check_room_for_write(self) -> None:
        """Raise Overloaded if a write's response might not fit. A client that holds little may use the reserve."""
        if self.is_closed or self.has_written:
            return
        tenant = await self.find_tenant()
        for pool in (self.budget.outgoing, self.budget.total):
            is_heavy = pool.held_by(tenant) > WRITE_RESPONSE_BYTES
            if not pool.has_room(tenant if is_heavy else None, WRITE_RESPONSE_BYTES):
                pool.reject()

    async def find_tenant(self) -> Tenant:
        """Return whose share the call uses."""
        request = self.request
        if self._tenant is None or request is not None:
            self.request = None
            caller = (
                self.describe_caller()
                if request is None
                else (request.namespace, request.path, request.token, request.remote_address)
            )
            self._tenant = await self.budget.find_tenant(*caller)
        return self._tenant


_ACCOUNT: ContextVar[Account | None] = ContextVar("account", default=None)


def current_account() -> Account | None:
    """Return the running call's account; None for the node's own work, and if another process received the request."""
    account = _ACCOUNT.get()
    return None if account is None or account.is_closed else account
