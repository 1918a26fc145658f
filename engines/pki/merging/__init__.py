"""Merges a PKI mount's revocations, issuers and managed certificates with those of another history.

See `core/recovery/merge/DESIGN.md`.
"""

from holdfast.core.plugin.helpers.mount_keys import mount_key_rule
from holdfast.core.plugin.helpers.soft_delete import SETTINGS_RULE
from holdfast.engines.pki.merging.issuers import ISSUERS
from holdfast.engines.pki.merging.managed import MANAGED_CERTIFICATES
from holdfast.engines.pki.merging.revocations import REVOCATIONS

MERGE_RULES = (
    REVOCATIONS,
    ISSUERS,
    MANAGED_CERTIFICATES,
    SETTINGS_RULE,
    mount_key_rule("backup-key", "managed/backup"),
)
