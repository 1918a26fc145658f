"""The engines that the core brings itself: `sys/`, `auth/token/` and `identity/`, under the same contract as others."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from holdfast.core.identity import IDENTITY_PATH, IdentityEngine
from holdfast.core.mounts.engine import MountsEngine
from holdfast.core.mounts.router import SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import Engine, PathSpec
from holdfast.core.plugin.helpers.tool_paths import TOOL_PATHS
from holdfast.core.tokens import tokens_prefix
from holdfast.core.tokens.batch import BatchTokens
from holdfast.core.tokens.cubbyhole import CubbyholeEngine, cubbyhole_prefix
from holdfast.core.tokens.engine import TokenEngine


class ToolsEngine:
    """`sys/tools/`: random bytes and hashes, for scripts on machines that have neither. Nothing is stored."""

    type = "tools"
    help = "Random bytes and hashes."

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        return TOOL_PATHS


def system_mounts(
    engines: Mapping[str, Engine], methods: Mapping[str, Engine], batch: BatchTokens
) -> Sequence[SystemMount]:
    """What is always mounted. engines, methods: what can be enabled, by type."""
    return [
        SystemMount("sys/", MountsEngine(engines, methods), Scope.shared),
        SystemMount("cubbyhole/", CubbyholeEngine(), cubbyhole_prefix),
        SystemMount("auth/token/", TokenEngine(batch, methods), tokens_prefix),
        SystemMount("sys/tools/", ToolsEngine(), Scope.shared),
        SystemMount(IDENTITY_PATH, IdentityEngine(methods, batch), Scope.shared),
    ]
