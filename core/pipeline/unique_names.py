"""Keeps a write from creating a name that is stored in another letter case (`Request.unique_name`).

Names are encrypted, so no key range holds all spellings of one name, and a precondition on the whole folder would make
unrelated creations conflict. Instead, the spellings of a name share one object lock on the leader. The lock covers
neither another cluster nor a proposal that outlives its request's deadline.
"""

from collections.abc import Mapping

from holdfast.core.mounts.router import Route
from holdfast.core.pipeline.call import HandOver
from holdfast.core.pipeline.stored_names import OTHER_SPELLING
from holdfast.core.plugin import Engine
from holdfast.core.plugin.helpers.spellings import find_spellings
from holdfast.core.plugin.internal.hooks import NO_HOOKS, hooks_by_type
from holdfast.proto.errors import AlreadyExists
from holdfast.storage.transaction import Transaction


class UniqueNames:
    """Checks the name that a write may create. engines: the secrets engines by type."""

    def __init__(self, engines: Mapping[str, Engine]) -> None:
        self._hooks = hooks_by_type(engines)

    def lock_key(self, route: Route) -> str:
        """Return the key of the lock that a write must hold from `check` until it has committed."""
        return f"{route.view_prefix}/{_name(route).lower()}"

    async def check(self, txn: Transaction, route: Route, *, is_remote: bool) -> None:
        """Raise AlreadyExists if the name in a route's path is stored only in another letter case."""
        name = _name(route)
        view = txn.view(route.view_prefix)
        name_folders = self._hooks.get(route.mount_type, NO_HOOKS).name_folders
        folders = name_folders(route.path_spec.pattern) if name and name_folders else ()
        if any([await view.get(f"{folder}/{name}") is not None for folder in folders]):
            return
        if is_remote:  # the locks are in the leader's main process
            raise HandOver
        with view.listings(checked=False):
            is_taken = any([await find_spellings(view, folder, name) for folder in folders])
        if is_taken:
            raise AlreadyExists(
                "the name has just been created in another letter case: repeat the request", details=OTHER_SPELLING
            )


def _name(route: Route) -> str:
    return route.fields.get("path") or route.fields.get("name", "")
