"""The stored objects that Holdfast treats more strictly than Vault. An import and a rollback report them.

Each subject has a module with its `DIFFERENCES`.
"""

from holdfast.common.migration.stricter import engine_settings, policies, tokens, trust
from holdfast.common.migration.stricter.difference import Difference

DIFFERENCES: tuple[Difference, ...] = (
    *engine_settings.DIFFERENCES,
    *policies.DIFFERENCES,
    *tokens.DIFFERENCES,
    *trust.DIFFERENCES,
)
