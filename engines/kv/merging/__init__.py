"""Merges a KV mount with that of a former primary. See `core/recovery/merge/DESIGN.md`."""

from holdfast.core.plugin.helpers.mount_keys import mount_key_rule
from holdfast.core.plugin.helpers.protected_settings import settings_rule
from holdfast.engines.kv.merging.secrets import SECRETS
from holdfast.engines.kv.records import CONFIG, decode_settings

MERGE_RULES = (
    SECRETS,
    settings_rule(CONFIG, decode_settings, window_field="recovery_window_s"),
    mount_key_rule("backup-key", "backup"),
)
