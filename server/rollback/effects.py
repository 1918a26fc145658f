"""Reports the policies, roles and mounts that have another effect in Vault."""

import asyncio
from typing import Any

from holdfast.common.migration.stricter.findings import find_changed_effects
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.server.rollback.area import Run
from holdfast.server.rollback.snapshot import Snapshot

_NAMESPACES = "sys/namespaces/"


async def report_changed_effects(run: Run) -> None:
    """Add a note for each such object. The checks are synchronous, so they run in a thread."""
    loop = asyncio.get_running_loop()

    def fetch(path: str) -> dict[str, Any]:
        return asyncio.run_coroutine_threadsafe(_read(run.snapshot, path), loop).result()

    findings = find_changed_effects(fetch, lambda difference: difference.in_vault)
    run.report.findings |= await asyncio.to_thread(set, findings)


async def _read(snapshot: Snapshot, path: str) -> dict[str, Any]:
    scopes = list((await stored_namespaces(snapshot.transaction())).scopes())
    scope = max((one for one in scopes if path.startswith(one.path)), key=lambda one: len(one.path))
    inner = path.removeprefix(scope.path)
    if inner == _NAMESPACES:
        below = (one.path.removeprefix(scope.path) for one in scopes if one.path.startswith(scope.path))
        return {"keys": [name for name in below if name.count("/") == 1]}
    if inner.endswith("/"):
        return {"keys": await snapshot.names(scope, inner.removesuffix("/"))}
    return await snapshot.read(scope, inner) or {}
