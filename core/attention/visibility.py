"""Decides which items of `sys/attention` a caller may see."""

from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import HandlerContext, Operation
from holdfast.core.plugin.attention import Subject
from holdfast.core.plugin.internal.context import EntryFilter
from holdfast.storage.transaction import Transaction


class Visibility:
    """The decisions for one request to `sys/attention`."""

    def __init__(self, ctx: HandlerContext, txn: Transaction) -> None:
        self._ctx = ctx
        self._txn = txn
        self._allowed: dict[tuple[Operation, str], bool] = {}
        self._filters: dict[tuple[Operation, str], EntryFilter | None] = {}

    async def shows(self, base: str, subject: Subject) -> bool:
        """Return whether the caller may learn of an object. base: see `Scan.base`."""
        path = base + subject.path
        if not path.startswith(self._ctx.scope.path):
            return False
        operation, revealing_path = subject.revealed_by
        request_path = "/" + (base + revealing_path).removeprefix(self._ctx.scope.path)
        request = operation, request_path
        if request not in self._allowed:
            is_locked = (await stored_namespaces(self._txn)).locked(path)
            self._allowed[request] = not is_locked and await self._ctx.allows(*request)
        if not self._allowed[request] or operation is not Operation.LIST or not subject.path:
            return self._allowed[request]
        if request not in self._filters:
            self._filters[request] = await self._ctx.find_list_filter(request_path)
        shows = self._filters[request]
        return shows is None or await shows(path.rpartition("/")[2])
