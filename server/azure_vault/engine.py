"""`sys/azure-vault`: reports a namespace's vault to `holdfast azure-vault`, and its gaps to `sys/diagnostics`."""

from collections.abc import AsyncIterator, Sequence
from dataclasses import asdict, replace

from holdfast.common.azure_vault import PATH
from holdfast.core.mounts.router import SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.plugin.diagnostics import Finding
from holdfast.core.sys.diagnostics import DiagnosesAcrossMounts
from holdfast.gateways.azure.config import AzureConfig
from holdfast.server.azure_vault.coverage import find_gaps
from holdfast.server.azure_vault.networks import VaultNetworks
from holdfast.server.azure_vault.state import VaultReader
from holdfast.storage.transaction import Transaction


class AzureVaultEngine(DiagnosesAcrossMounts):
    """Serves `sys/azure-vault`. Network rules on the vault's mounts do not apply, so it works during a lockout."""

    type = "azure-vault"
    help = "The mounts, roles and network rules of this namespace's Azure vault."
    sole_routes = ("",)

    def __init__(self, config: AzureConfig) -> None:
        self._config = config

    def mount(self) -> SystemMount:
        """Return the system mount, which every namespace has."""
        return SystemMount(f"{PATH}/", self, Scope.shared)

    def paths(self) -> Sequence[PathSpec]:
        """Return the path. It requires sudo, like the network rules that it shows."""
        read = OperationSpec(self._read, "Read the vault's settings, and what they leave uncovered.")
        return (PathSpec("", {Operation.READ: read}, self.help, sudo=True, tree=True),)

    async def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:
        """Report a vault that is only partly covered."""
        assert isinstance(view, Transaction)
        reader = VaultReader(view, ctx.scope, self._config)
        if await reader.is_vault():
            networks = await VaultNetworks.read(view, ctx.scope)
            for finding in find_gaps(await reader.read(networks), networks):
                yield finding

    async def _read(self, ctx: HandlerContext, view: StorageView) -> Response:
        assert isinstance(view, Transaction)
        reader = VaultReader(view, ctx.scope, self._config)
        networks = await VaultNetworks.read(view, ctx.scope)
        state = await reader.read(networks)
        problems = [f"{gap.problem}: {gap.remedy}" for gap in find_gaps(state, networks)]
        exportable = await view.unchecked(reader.list_exportable_keys())
        return Response(data=asdict(replace(state, problems=problems, exportable_keys=exportable)))
