"""A plugin that damages stored records as a bug would: through the log, so that every replica is the same."""

from fnmatch import fnmatch

from holdfast.core.plugin import Operation, OperationSpec, PathSpec, Response, Text
from holdfast.core.plugin.walking import walk
from holdfast.storage.transaction import Transaction
from holdfast.storage.view import transaction_of

GARBAGE = b"\xc1\xffnot a record"


async def find_paths(txn: Transaction, pattern: str) -> list[str]:
    """Return the storage paths that match a pattern, in storage order."""
    key_class = pattern.partition("/")[0]
    paths = [f"{key_class}/{name}" for name in await txn.unchecked(walk(txn, key_class, limit=5000))]
    return [path for path in paths if fnmatch(path, pattern)]


async def damage(txn: Transaction, pattern: str, content: bytes | None = GARBAGE) -> tuple[str, bytes]:
    """Replace or delete the one record that matches a pattern. Return its path and its earlier content."""
    [path] = await find_paths(txn, pattern) if "*" in pattern else [pattern]
    earlier = await txn.get(path)
    if content is None:
        txn.delete(path)
    else:
        txn.put(path, content)
    return path, earlier


class DamagingEngine:
    type = "damaging"
    help = "Damages records."

    def paths(self):
        fields = {"pattern": Text("A pattern of storage paths.", required=True)}
        operations = {Operation.UPDATE: OperationSpec(self._damage, "Damage a record.", fields)}
        return [PathSpec("{how}", operations, "Damages a record.", captures={"how": "garble or remove."})]

    async def _damage(self, ctx, view):
        await damage(transaction_of(view), ctx.data["pattern"], GARBAGE if ctx.fields["how"] == "garble" else None)
        return Response()
