"""Checks needs against this node's installation, plugin directory and HSM."""

import asyncio
import importlib
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any

import msgspec

from holdfast.cluster.hsm.processes import Hsm
from holdfast.common.path_threads import run_for_path
from holdfast.core.plugin.internal.catalog import Plugin
from holdfast.core.plugin.internal.needs import HsmKey, Library, ManagedHsmKey, Need, PluginFile, PythonPlugin
from holdfast.core.plugin_host.catalog import Entry
from holdfast.core.plugin_host.process import Settings, find_problem
from holdfast.proto.errors import HoldfastError


class Unmet(msgspec.Struct, frozen=True):
    """Why a node does not meet a need, and what to do."""

    problem: str
    remedy: str


_NO_HSM = Unmet("the key is in an HSM, but the node has none", "add `hsm` to its node.yaml")
_NO_KEY = Unmet(
    "the node's HSM does not hold every version of the key", "use the token that has the key, or replicate it there"
)
_NO_MANAGED_KEY = Unmet(
    "the node's HSM does not hold the registered key, so nothing can be signed with it", _NO_KEY.remedy
)


def check_library(library: Library) -> Unmet | None:
    """Import a library, and return why that fails. Blocks."""
    try:
        importlib.import_module(library.module)
    except Exception:  # noqa: BLE001  (a broken library may raise anything)
        remedy = f"install the `full` lock, or holdfast-secrets[{library.extra}]"
        return Unmet(f"{library.module} of the extra `{library.extra}` cannot be imported", remedy)
    return None


class Host:
    """What this node has. settings: None without a plugin directory."""

    def __init__(self, plugins: Sequence[Plugin], settings: Settings | None, hsm: Hsm | None) -> None:
        self._loaded = {PythonPlugin(plugin.kind, plugin.type) for plugin in plugins}
        self._settings = settings
        self._hsm = hsm

    async def check(self, needs: Sequence[Need]) -> list[Unmet | None]:
        """Return a result for each need, in order."""
        own, managed = await asyncio.gather(  # so that a hanging HSM costs only one timeout
            self._check_keys([need for need in needs if isinstance(need, HsmKey)], Hsm.holds, _NO_KEY),
            self._check_keys(
                [need for need in needs if isinstance(need, ManagedHsmKey)], Hsm.holds_managed_keys, _NO_MANAGED_KEY
            ),
        )
        keys = own | managed
        return [
            keys.get(need) if isinstance(need, HsmKey | ManagedHsmKey) else await self._check_code(need)
            for need in needs
        ]

    async def _check_code(self, need: Library | PythonPlugin | PluginFile) -> Unmet | None:
        match need:
            case Library():
                return await asyncio.to_thread(check_library, need)
            case PythonPlugin() if need not in self._loaded:
                return Unmet(f"the plugin {need.name} is not loaded", "add it to `plugins` in node.yaml")
            case PluginFile(entry) if problem := await self._check_file(entry):
                return Unmet(f"{entry.version or 'unversioned'}: {problem}", "correct it, or deregister the plugin")
        return None

    async def _check_file(self, entry: Entry) -> str:
        directory = self._settings and self._settings.directory
        return await run_for_path(("plugin check", directory), partial(find_problem, self._settings, entry))

    async def _check_keys(
        self, keys: Sequence[Need], holds: Callable[[Hsm, Any], Awaitable[list[bool]]], missing: Unmet
    ) -> dict[Need, Unmet]:
        if self._hsm is None or not keys:
            return dict.fromkeys(keys, _NO_HSM)
        try:
            held = await holds(self._hsm, [msgspec.structs.astuple(key) for key in keys])
        except HoldfastError as error:
            return dict.fromkeys(keys, Unmet(error.message, "repair the node's access to its HSM"))
        return {key: missing for key, is_held in zip(keys, held, strict=True) if not is_held}
