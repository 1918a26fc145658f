"""Describes the undone changes to one caller."""

from typing import Any

from holdfast.core.attention.visibility import Visibility
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import HandlerContext, Operation, records
from holdfast.core.plugin.attention import Kind, Subject
from holdfast.core.plugin.names import scan
from holdfast.core.recovery.restore.difference_repair import Evaluation
from holdfast.core.recovery.restore.records import PREFIX
from holdfast.core.recovery.restore.undone import ACCESS_CHANGES, WHOLE_REMOVALS, Effect, UndoneChange
from holdfast.storage.transaction import Transaction

_DETAILS = {
    Effect.REVIVED: "it had been deleted, and is back",
    Effect.REWOUND: "it had been changed, and the restore undid that",
    Effect.REMOVED: "the snapshot does not have it",
}
_DETAILS_BY_KIND = {
    ("membership", Effect.REVIVED): "the member had been removed, and is back",
    ("subscription", Effect.REVIVED): "it had been deleted, and sends messages again",
    ("subscription", Effect.REWOUND): "it has the snapshot's signing secret and destination again",
    ("user", Effect.REWOUND): "it has the snapshot's password and settings again",
    ("records", Effect.REWOUND): "settings or records without a path of their own are as in the snapshot",
}
_UNKNOWN_PERSON = (
    "a removed person is back if their account exists, and the snapshot has no entity to remove: delete or disable the"
    " account, or give a new entity its alias and run `holdfast person remove`"
)


async def load_open_change(txn: Transaction, change_id: str) -> UndoneChange | None:
    """Return the change at a path below `PREFIX`, unless it has been repeated. Raises BadRecord."""
    change = await records.find(txn, f"{PREFIX}/{change_id}", UndoneChange)
    return change if change is not None and await change.is_open(txn) else None


async def has_revived_access(txn: Transaction) -> bool:
    """Return whether a removal or a change of access has been neither repeated nor dismissed."""
    for folder in (WHOLE_REMOVALS, ACCESS_CHANGES):
        async for digest in scan(txn, f"{PREFIX}/{folder}"):
            change = await txn.unchecked(load_open_change(txn, f"{folder}/{digest}"))
            if change is not None and change.affects_access and change.effect is not Effect.REMOVED:
                return True
    return False


class UndoneReport:
    """The decisions for one request."""

    def __init__(self, ctx: HandlerContext, txn: Transaction) -> None:
        self._txn = txn
        self._visibility = Visibility(ctx, txn)
        self._removals: list[UndoneChange] | None = None

    async def describe(self, change_id: str, change: UndoneChange) -> dict[str, Any] | None:
        """Return an entry of the response, or None if the caller may not learn of the object."""
        if not await self._shows(change):
            return None
        is_unknown = change.was_disabled and not await change.has_person(self._txn)
        return {
            "id": change_id,
            "path": change.path,
            "kind": change.kind,
            "name": change.name,
            "effect": change.effect.value,
            "affects_access": change.affects_access or change.is_whole_removal,
            "removed_with": change.path if change.is_whole_removal else "",
            "detail": _UNKNOWN_PERSON if is_unknown else _describe_effect(change),
        }

    async def _shows(self, change: UndoneChange) -> bool:
        """The caller must be allowed to list or to read the object, and to list the entities to see a member's name."""
        if change.name and change.kind in ("membership", "key"):
            scope = (await stored_namespaces(self._txn)).locate("", change.path).scope
            entities = Subject(Kind.KEY, change.path, (Operation.LIST, f"{scope.path}identity/entity/id/"))
            if not await self._visibility.shows("", entities):
                return False
        operation, path = change.lookup
        is_listed = operation is Operation.READ and not change.entry and change.kind != "records"
        if is_listed and await self._visibility.shows("", Subject.listed(Kind.KEY, path)):
            return True
        return await self._visibility.shows("", Subject(Kind.KEY, path, change.lookup))

    async def find_removal(self, evaluation: Evaluation) -> str:
        """Return the mount or namespace whose removal as a whole ended a difference's object, or ""."""
        if self._removals is None:
            digests = [digest async for digest in scan(self._txn, f"{PREFIX}/{WHOLE_REMOVALS}")]
            changes = [await load_open_change(self._txn, f"{WHOLE_REMOVALS}/{digest}") for digest in digests]
            self._removals = [change for change in changes if change is not None]
        methods = await evaluation.difference.list_auth_methods(self._txn) if self._removals else ()
        for removal in self._removals:
            if evaluation.path.startswith(removal.path) or removal.entry in methods:
                return removal.path
        return ""


def _describe_effect(change: UndoneChange) -> str:
    if change.was_disabled:
        return f"a removed person is back, because the entity had been disabled: {_describe_removal(change)}"
    if change.is_whole_removal:
        return "it had been removed as a whole, and is back with all its contents"
    if change.has_uncompared_contents:
        return "an earlier restore had removed it, so its contents could not be compared: review them yourself"
    return _DETAILS_BY_KIND.get((change.kind, change.effect), _DETAILS[change.effect])


def _describe_removal(change: UndoneChange) -> str:
    namespace, _, entity_id = change.path.rpartition("identity/entity/id/")
    flag = f" -namespace={namespace}" if namespace else ""
    return f"run `holdfast person remove{flag} {entity_id}`"
