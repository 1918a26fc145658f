"""Creates OpenBao's namespaces with their IDs, in which their tokens end, and locks the namespaces that were locked."""

import secrets
from collections.abc import Iterator

from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.scope import Scope, Step


def translate(scope: Scope) -> Iterator[Step]:
    """Create a namespace, unlocked. A rejection stops the import, because its paths would resolve in its parent."""
    if scope.namespace.path:
        yield _to_step(scope, "", counted=True)


def translate_locks(scope: Scope) -> Iterator[Step]:
    """Lock a namespace that was locked or being deleted. This runs last, because a locked namespace accepts no data."""
    entry = scope.namespace.entry
    if entry.get("tainted"):
        scope.note("namespace", "", "it was being deleted, so it is locked: unlock it with a root token, and delete it")
    if any(entry.get(name) for name in ("locked", "unlock_key", "tainted")):
        yield _to_step(scope, entry.get("unlock_key") or secrets.token_urlsafe(), counted=False)


def _to_step(scope: Scope, unlock_key: str, *, counted: bool) -> Step:
    fields = Fields(scope.namespace.entry).copy("id", "custom_metadata")
    data = fields.ignore("uuid", "path", "tainted", "locked", "unlock_key").finish() | {"unlock_key": unlock_key}
    path, root = scope.namespace.path, scope.for_namespace(scope.namespaces[0])
    return root.step("namespace", path, f"sys/import/namespace/{path[:-1]}", data, required=True, counted=counted)
