"""Optional hooks are found in one place, and the built-in plugins spell them correctly."""

import difflib
import re
from pathlib import Path

import pytest

from holdfast.core.mounts.router import Paths
from holdfast.core.plugin.internal.catalog import Plugin
from holdfast.core.plugin.internal.hooks import NO_HOOKS, Hooks, resolve_hooks
from holdfast.server import plugins

ROOT = Path(__file__).parents[4]
HOOKS = {*Hooks.__struct_fields__, "periodic_local", "work_folders", "period_s"}
BUILT_IN = plugins.load(())


def test_engine_with_only_paths_has_no_hooks() -> None:
    assert resolve_hooks(Paths("plain", "", ())) == NO_HOOKS


def test_only_the_resolver_probes_for_hooks() -> None:
    probe = re.compile(rf'\b(get|has)attr\(.*"({"|".join(HOOKS)})"')
    sources = [file for package in ("core", "server", "gateways") for file in (ROOT / package).rglob("*.py")]
    assert [file for file in sources if probe.search(file.read_text())] == [ROOT / "core/plugin/internal/hooks.py"]


@pytest.mark.parametrize("plugin", BUILT_IN, ids=lambda plugin: f"{plugin.kind}-{plugin.type}")
def test_built_in_plugin_has_no_misspelled_hook(plugin: Plugin) -> None:
    others = {name for name in dir(plugin.engine) if not name.startswith("_")} - HOOKS
    assert [name for name in others if difflib.get_close_matches(name, HOOKS, cutoff=0.8)] == []


def test_built_in_auth_methods_confirm_a_login_from_storage() -> None:
    methods = {plugin.type: resolve_hooks(plugin.engine) for plugin in BUILT_IN if plugin.kind == "auth"}
    assert [name for name, hooks in methods.items() if not (hooks.login_now and hooks.account_of_login)] == []
