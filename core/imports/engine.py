"""`sys/import`: begins, finishes and activates the import of a Vault snapshot."""

import re
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

import msgspec

from holdfast.core.binary.imports import start_plugins
from holdfast.core.drill import check_not_drill
from holdfast.core.identity.context import identity_prefix
from holdfast.core.imports.findings import FINDINGS_PATH
from holdfast.core.imports.manifest import MANIFEST_PATH, source_version
from holdfast.core.imports.state import IMPORT_PATH, ImportState, Phase, import_state, store_state
from holdfast.core.mounts.router import SystemMount
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import MOUNTS_NAME, MountTable, mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import (
    Boolean,
    HandlerContext,
    Integer,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.names import scan
from holdfast.core.policy_names import policy_prefix
from holdfast.core.tokens import ROOT_POLICY, tokens_prefix
from holdfast.core.tokens.store import entry_at
from holdfast.core.vault_mode_setting import store_vault_mode
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, PermissionDenied
from holdfast.storage.transaction import Transaction

_SHA256 = re.compile(r"[0-9a-f]{64}")
_DIGEST = {"digest": Text("SHA-256 digest of the snapshot, in lowercase hexadecimal.", required=True)}
_BEGIN = {
    **_DIGEST,
    "strict_rules": Boolean("Let the most specific rule grant a list, because the source is OpenBao."),
}
_FINISH = {
    **_DIGEST,
    "withheld": Integer("Number of objects that were left out or disabled to preserve a restriction.", default=0),
}


class ImportEngine:
    """Serves `sys/import`. is_secondary: returns whether this cluster is a replication secondary."""

    type = "import"
    help = "The import of a Vault snapshot into a new cluster."
    sole_routes = ("", "begin", "finish", "activate", "deactivate")

    def __init__(self, is_secondary: Callable[[], bool], plugins: Any = None) -> None:
        self._plugins = plugins
        """The `BinaryEngine`, in a process that has one."""
        self._is_secondary = is_secondary

    def mounts(self) -> Sequence[SystemMount]:
        """Return the system mount for `sys/import`, which exists only in the root namespace."""
        return [SystemMount(f"{IMPORT_PATH}/", self, ROOT.shared())]

    def paths(self) -> Sequence[PathSpec]:
        """Return the paths. They receive the whole storage tree, because `begin` checks that the cluster is empty."""
        changes = {
            "begin": OperationSpec(self._begin, "Begin an import, or resume the import of the same snapshot.", _BEGIN),
            "finish": OperationSpec(self._finish, "Mark the import as complete, and serve its data.", _FINISH),
            "activate": OperationSpec(
                self._activate, "Allow changes to external systems, and close the import paths permanently."
            ),
            "deactivate": OperationSpec(
                self._deactivate, "Stop all changes to external systems and all rotations until the next activation."
            ),
        }
        return (
            PathSpec("", {Operation.READ: OperationSpec(_read, "Read the import state.")}, self.help, tree=True),
            FINDINGS_PATH,
            *(
                PathSpec(name, {Operation.UPDATE: spec}, f"{spec.help} Requires a root token.", sudo=True, tree=True)
                for name, spec in changes.items()
            ),
            MANIFEST_PATH,
        )

    async def _begin(self, ctx: HandlerContext, view: StorageView) -> Response:
        txn, state = await self._prepare_change(ctx, view)
        if state.phase is Phase.NONE:
            if not _SHA256.fullmatch(ctx.data["digest"]):
                raise InvalidArgument("digest must be 64 lowercase hexadecimal digits", field="digest")
            if content := await find_content(txn):
                raise FailedPrecondition(
                    f"a snapshot can be imported only into an empty cluster, and this cluster has {content}:"
                    " remove them, or initialize a new cluster"
                )
            dropping = (await mount_table(txn, ROOT)).dropping
            txn.put(ROOT.shared(MOUNTS_NAME), MountTable({}, dropping).encode())  # removes the unused secret/
            store_vault_mode(txn, enabled=True, strict_rules=bool(ctx.data["strict_rules"]))
            state = ImportState(phase=Phase.IMPORTING, digest=ctx.data["digest"], begun=rfc3339(ctx.now))
        _check_digest(ctx, state)
        if state.phase is not Phase.IMPORTING:
            # Clients may have revoked tokens or deleted secrets since, and a second import would bring those back.
            raise FailedPrecondition(
                "this cluster has already imported this snapshot completely: to import it again, initialize a new"
                " cluster"
            )
        return _store(txn, msgspec.structs.replace(state, importer=ctx.caller.token_hash))

    async def _finish(self, ctx: HandlerContext, view: StorageView) -> Response:
        txn, state = await self._prepare_change(ctx, view)
        _check_begun(state)
        _check_digest(ctx, state)
        if state.phase is not Phase.IMPORTING:
            return _to_response(state)
        changes = {"phase": Phase.INACTIVE, "finished": rfc3339(ctx.now), "withheld": ctx.data["withheld"]}
        return _store(txn, msgspec.structs.replace(state, importer="", **changes))

    async def _activate(self, ctx: HandlerContext, view: StorageView) -> Response:
        txn, state = await self._prepare_change(ctx, view)
        if state.deactivated:
            state = msgspec.structs.replace(state, deactivated="")
            if not state.awaits_activation:
                return _store(txn, state)
        _check_begun(state)
        if state.phase is Phase.IMPORTING:
            raise FailedPrecondition(
                "the import is incomplete: run `holdfast migrate vault-snapshot` again with the same file"
            )
        if state.phase is Phase.ACTIVE:
            response = _to_response(state)
        else:
            response = _store(txn, msgspec.structs.replace(state, phase=Phase.ACTIVE, activated=rfc3339(ctx.now)))
        return msgspec.structs.replace(response, follow_up=self._plugins and partial(start_plugins, self._plugins))

    async def _deactivate(self, ctx: HandlerContext, view: StorageView) -> Response:
        txn, state = await self._prepare_change(ctx, view)
        return _store(txn, msgspec.structs.replace(state, deactivated=state.deactivated or rfc3339(ctx.now)))

    async def _prepare_change(self, ctx: HandlerContext, view: StorageView) -> tuple[Transaction, ImportState]:
        """Check that the caller may change the import state here. Return the transaction and the current state."""
        assert isinstance(view, Transaction)
        if ROOT_POLICY not in ctx.caller.token_policies:
            raise PermissionDenied("permission denied: changing the import state requires a root token")
        if self._is_secondary():
            raise FailedPrecondition("this cluster is a replication secondary: send the request to the primary")
        await check_not_drill(view, "keeps the import paths closed")
        return view, await import_state(view)


async def _read(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    assert isinstance(view, Transaction)
    return _to_response(await import_state(view), await source_version(view))


async def find_content(txn: Transaction) -> str:
    """Name the first kind of data that makes the cluster unfit for an import, or return "".

    Such data would combine with the imported data: an existing token would gain the imported policy of the same name.
    Root tokens, audit devices, quotas and network rules are allowed.
    """
    if any(not mount.unused for mount in (await mount_table(txn, ROOT)).mounts.values()):
        return "secrets engines or auth methods"
    if (await stored_namespaces(txn)).by_path:
        return "namespaces"
    identity, tokens = identity_prefix(ROOT), txn.view(tokens_prefix(ROOT))
    folders = {
        "policies": policy_prefix(ROOT),
        "entities": f"{identity}/entity",
        "groups": f"{identity}/group",
    }
    for content, folder in folders.items():
        if await txn.list(folder, limit=1):
            return content
    async for token_hash in scan(tokens, "id", ""):
        if (entry := await entry_at(tokens, token_hash)) is not None and ROOT_POLICY not in entry.policies:
            return "tokens other than root tokens"
    return ""


def _check_begun(state: ImportState) -> None:
    if state.phase is Phase.NONE:
        raise FailedPrecondition("this cluster has not imported a snapshot: see `holdfast migrate vault-snapshot`")


def _check_digest(ctx: HandlerContext, state: ImportState) -> None:
    if ctx.data["digest"] != state.digest:
        raise FailedPrecondition(
            "this cluster holds data from another snapshot: import the new snapshot into a new cluster"
        )


def _store(txn: Transaction, state: ImportState) -> Response:
    store_state(txn, state)
    return _to_response(state)


def _to_response(state: ImportState, version: str = "") -> Response:
    return Response(
        data={
            "state": state.phase.value,
            "digest": state.digest,
            "begin_time": state.begun,
            "finish_time": state.finished,
            "activation_time": state.activated,
            "withheld": state.withheld,
            **({"deactivation_time": state.deactivated} if state.deactivated else {}),
            **({"source_version": version} if version else {}),
        }
    )
