"""Decides which tenant gets the next slot of a resource, and which is rejected. A pure state machine; see DESIGN.md."""

import math
from collections import OrderedDict
from collections.abc import Hashable, Iterator
from operator import attrgetter
from typing import NamedTuple

from holdfast.storage.redacted import Redacted

SLOTS_PER_RESERVED = 9
"""A namespace, a mount and a client each leave one slot free for every nine that they hold."""

NEWEST_FIRST_TURNS = 8
"""How many of a client's items are served newest first for each one that was abandoned."""


class Tenant(Redacted, frozen=True):
    """The user of a slot."""

    namespace: str = ""
    """The full path of the namespace."""
    mount: str = ""
    """Identifies the mount within the namespace."""
    client: str = ""
    """Empty for unauthenticated requests and for background work."""
    client_namespace: str = ""
    """The namespace of the client's token, which may be a parent of `namespace`."""


NODE = Tenant()
"""The tenant of work that belongs to no mount."""


class Consumer(NamedTuple):
    """What a tenant uses. rejected: counted since it last used nothing."""

    tenant: Tenant
    in_use: int
    waiting: int
    rejected: int


class _Group[T: Hashable]:
    """The whole resource, a namespace with its descendants, a namespace alone, a mount or a client.

    It exists only while it holds or awaits a slot.
    """

    __slots__ = ("backlogged", "children", "in_use", "items", "name", "newest_first", "rejected", "tenant", "waiting")

    def __init__(self, name: str, tenant: Tenant) -> None:
        self.name = name
        self.in_use = 0
        self.waiting = 0
        self.children: dict[str, _Group[T]] = {}
        self.backlogged: dict[_Group[T], None] = {}
        """The children that have waiting items, the least recently served first."""

        # Only a client uses the rest.
        self.tenant = tenant
        self.items: OrderedDict[T, bool] = OrderedDict()
        """Whether each item continues earlier work. Those are at the front."""
        self.newest_first = 0
        self.rejected = 0


_OWN_MOUNTS = "/"
"""Names the group of a namespace's own mounts, which is a sibling of its child namespaces."""

_IN_USE = attrgetter("in_use")
_WAITING = attrgetter("waiting")


class FairQueue[T: Hashable]:
    """Shares `capacity` slots by namespace, then by mount, then by client. An item stands for one waiting user."""

    def __init__(self, capacity: float = math.inf) -> None:
        self._capacity = capacity
        self._root = _Group[T]("", NODE)
        self._tenants: dict[T, Tenant] = {}

    @property
    def in_use(self) -> int:
        """The number of slots that are held."""
        return self._root.in_use

    def __len__(self) -> int:
        """Return the number of waiting items."""
        return len(self._tenants)

    def __contains__(self, item: T) -> bool:
        return item in self._tenants

    def take(self, tenant: Tenant) -> bool:
        """Take a slot, unless the tenant has to wait."""
        groups = self._groups(tenant)
        if groups[-1].waiting or not self._has_room(groups):
            _prune(groups)
            return False
        for group in groups:
            group.in_use += 1
        return True

    def release(self, tenant: Tenant) -> None:
        """Return a slot that `take` or `pop` has granted."""
        groups = self._groups(tenant)
        assert groups[-1].in_use, "the tenant holds no slot"
        for group in groups:
            group.in_use -= 1
        _prune(groups)

    def push(self, tenant: Tenant, item: T, *, continues: bool = False) -> None:
        """Let an item wait for a slot. continues: it goes before its client's new work, so that begun work finishes."""
        self._tenants[item] = tenant
        parent, *groups = self._groups(tenant)
        for group in groups:
            group.waiting += 1
            parent.backlogged[group] = None
            parent = group
        parent.items[item] = continues
        parent.items.move_to_end(item, last=not continues)

    def pop(self) -> T | None:
        """Grant a slot to the lightest waiting tenant that has room, and return its item. Equal tenants take turns."""
        if self._root.in_use >= self._capacity or (client := self._find_lightest([self._root])) is None:
            return None
        item, continues = next(iter(client.items.items()))
        if client.newest_first and not continues:
            item = next(reversed(client.items))
            client.newest_first -= 1
        parent, *groups = self._groups(client.tenant)
        parent.in_use += 1
        for group in groups:
            group.in_use += 1
            parent.backlogged[group] = parent.backlogged.pop(group)  # move to the back
            parent = group
        self.remove(item)
        return item

    def next_to_evict(self) -> T:
        """Return the newest item of the tenant that has the most waiting."""
        group = self._root
        while group.backlogged:
            group = max(reversed(group.backlogged), key=_WAITING)
        return next(reversed(group.items))

    def evict(self) -> T:
        """Remove and return `next_to_evict`."""
        item = self.next_to_evict()
        self._groups(self._tenants[item])[-1].rejected += 1
        self.remove(item)
        return item

    def abandon(self, item: T) -> None:
        """Remove an item whose user has stopped waiting.

        The next oldest items of that client are likely to be abandoned while they run, so the newest go first.
        """
        self.prefer_newest(self._tenants[item], NEWEST_FIRST_TURNS)
        self.remove(item)

    def prefer_newest(self, tenant: Tenant, turns: int) -> None:
        """Serve a waiting tenant's newest items in its next turns."""
        self._groups(tenant)[-1].newest_first += turns

    def remove(self, item: T) -> None:
        """Remove a waiting item."""
        groups = self._groups(self._tenants.pop(item))
        parent = self._root
        for group in groups[1:]:
            group.waiting -= 1
            if not group.waiting:
                del parent.backlogged[group]
            parent = group
        client = groups[-1]
        del client.items[item]
        client.newest_first = min(client.newest_first, client.waiting)
        _prune(groups)

    def clear(self) -> None:
        """Remove all waiting items."""
        for item in list(self._tenants):
            self.remove(item)

    def consumers(self) -> Iterator[Consumer]:
        """Yield every tenant that holds or awaits a slot."""
        groups = list(self._root.children.values())
        while groups:
            group = groups.pop()
            groups += group.children.values()
            if not group.children:
                yield Consumer(group.tenant, group.in_use, group.waiting, group.rejected)

    def _find_lightest(self, groups: list[_Group[T]]) -> _Group[T] | None:
        """Return the lightest waiting client that has room, below the last of a chain of groups."""
        for child in sorted(groups[-1].backlogged, key=_IN_USE):
            if child.items:  # the heavier clients of this mount have no more room
                return child if self._has_room([*groups, child]) else None
            if (client := self._find_lightest([*groups, child])) is not None:
                return client
        return None

    def _has_room(self, groups: list[_Group[T]]) -> bool:
        top_level = groups[1]
        namespace, mount, client = groups[-3:]
        # The mean leaves a reserve both for other top-level namespaces and for the relatives of this one.
        by_namespace = (top_level.in_use + namespace.in_use) / 2
        # A mount's first slot may come from its namespace's reserve, because other mounts may hang in all the rest.
        held = by_namespace + mount.in_use + client.in_use if mount.in_use else by_namespace / 2
        return self._capacity - self._root.in_use > held / SLOTS_PER_RESERVED

    def _groups(self, tenant: Tenant) -> list[_Group[T]]:
        """Return the groups from the root down to a client, and create those that are missing."""
        groups = [self._root]
        for name in (*tenant.namespace.removesuffix("/").split("/"), _OWN_MOUNTS, tenant.mount, tenant.client):
            children = groups[-1].children
            if name not in children:
                children[name] = _Group(name, tenant)
            groups.append(children[name])
        return groups


def _prune[T: Hashable](groups: list[_Group[T]]) -> None:
    parent = groups[0]
    for group in groups[1:]:
        if not (group.in_use or group.waiting):
            del parent.children[group.name]
            return
        parent = group
