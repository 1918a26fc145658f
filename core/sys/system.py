"""The built-in mounts: `sys/`, `sys/tools/`, `cubbyhole/`, `auth/token/` and `identity/`."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial

from holdfast.core.audit.accessors import find_accessor
from holdfast.core.binary.imports import storage_import_mount
from holdfast.core.client_count.engine import client_count_mounts
from holdfast.core.http_settings import http_settings_mounts
from holdfast.core.identity import IDENTITY_PATH, IdentityEngine
from holdfast.core.identity.counters import ENTITY_COUNTER
from holdfast.core.leases.unmounting import Unmounter
from holdfast.core.managed_keys.grants import Grants
from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.mounts.scope import ROOT, Scope
from holdfast.core.mounts.table import BINARY_TYPE
from holdfast.core.plugin import Engine, PathSpec
from holdfast.core.plugin.helpers.tool_paths import TOOL_PATHS
from holdfast.core.policy.narrowing import find_restricting_policy
from holdfast.core.policy.store import StoredPolicies
from holdfast.core.sys.mounts import MountsEngine
from holdfast.core.sys.reload import reload_mount
from holdfast.core.tokens import tokens_prefix
from holdfast.core.tokens.batch import BatchTokens
from holdfast.core.tokens.cubbyhole import cubbyhole_prefix
from holdfast.core.tokens.decoding import DECODE_TOKEN
from holdfast.core.tokens.engine import TokenEngine
from holdfast.core.vault_features import feature_mounts
from holdfast.core.wrapping.cubbyhole import UnwrappingCubbyhole


class ToolsEngine:
    """Serves `sys/tools/`: random bytes and hashes. It stores nothing."""

    type = "tools"
    help = "Generate random bytes and compute hashes."
    sole_routes = ("hash", "hash/{name}", "random", "random/{count}", "random/{origin}/{count}")

    def paths(self) -> Sequence[PathSpec]:
        return TOOL_PATHS


def system_mounts(
    engines: Mapping[str, Engine],
    methods: Mapping[str, Engine],
    batch: BatchTokens,
    unmounter: Unmounter | None = None,
    api_addresses: Callable[[], Sequence[str]] = tuple,
    grants: Grants | None = None,
) -> Sequence[SystemMount]:
    """Return the built-in mounts. engines, methods: the available plug-ins, by type."""
    mounts = MountsEngine(engines, methods, unmounter, grants)
    tokens = TokenEngine(batch, methods, partial(find_restricting_policy, StoredPolicies()), find_accessor)
    return [
        SystemMount("sys/", mounts, Scope.shared),
        SystemMount("sys/import/mount/", Paths("import-mount", "Imports mounts.", mounts.import_paths()), Scope.shared),
        SystemMount("cubbyhole/", UnwrappingCubbyhole(), cubbyhole_prefix),
        SystemMount("auth/token/", tokens, tokens_prefix),
        SystemMount("sys/tools/", ToolsEngine(), Scope.shared),
        SystemMount(IDENTITY_PATH, IdentityEngine(methods, batch, api_addresses), Scope.shared),
        *feature_mounts(),
        reload_mount(engines.get(BINARY_TYPE)),
        storage_import_mount(),
        _single_path("sys/decode-token/", "decode-token", DECODE_TOKEN),
        _single_path("sys/internal/counters/entities/", "counters", ENTITY_COUNTER),
        *client_count_mounts(),
        *http_settings_mounts(),
    ]


def _single_path(path: str, type_: str, spec: PathSpec) -> SystemMount:
    """Return a mount in the root namespace that has one path."""
    return SystemMount(path, Paths(type_, spec.help, (spec,), sole_routes=("",)), ROOT.shared())
