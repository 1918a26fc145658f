"""Every case in which the server behaves differently because a member may run an earlier release.

Each predicate takes a feature level. Delete it, and the branch that it guards, when the lowest supported level makes it
always true. A feature that is simply rejected at a lower level uses `FeatureLevel.require` instead.
"""

from collections.abc import Callable

from holdfast.storage.feature_level import FeatureLevel


def _from(needed: FeatureLevel) -> Callable[[FeatureLevel], bool]:
    return lambda level: level >= needed


# False while a member may run 0.1.0 or 0.2.0. Remove these with feature level 1.

resumes_two_part_writes = _from(FeatureLevel.V0_3)
"""On a retry, a secondary's leader commits the local part of a write whose shared part is committed."""

sends_deferred_writes = _from(FeatureLevel.V0_3)
"""A secondary's leader sends the records that it stored during an outage to the primary."""

accepts_provisional_entities = _from(FeatureLevel.V0_3)
"""Members accept a token whose entity exists only on its secondary."""

reports_removed_mounts = _from(FeatureLevel.V0_3)
"""Secondaries report when they have revoked the leases of a removed mount."""

stores_timelines = _from(FeatureLevel.V0_3)
"""A forced restore preserves the timeline, so it does not look like a rebuild."""

inherits_write_fence = _from(FeatureLevel.V0_3)
"""A promoted cluster can take over `stop-writes-after` without rejecting writes until it has a secondary."""

versions_path_filters = _from(FeatureLevel.V0_3)
"""Members include a paths filter's version in the identifier of the keys that a secondary receives."""

replicates_key_policy = _from(FeatureLevel.V0_3)
"""Members read the key rotation policy from its replicated path."""

retains_needed_keys = _from(FeatureLevel.V0_3)
"""Secondaries retain the data keys that their own records need."""

rotates_root_key = _from(FeatureLevel.V0_3)
"""Members follow a rotation of the root key, which revokes the keys that a former secondary knows."""

applies_restore_overrides = _from(FeatureLevel.V0_3)
"""Members apply the records that a restore substitutes for those of its snapshot."""

reads_streamed_snapshots = _from(FeatureLevel.V0_3)
"""Members read the snapshot format that is written in one pass."""

marks_used_mounts = _from(FeatureLevel.V0_3)
"""The first write to the default `secret/` mount clears its `unused` flag."""

logs_erasures = _from(FeatureLevel.V0_3)
"""The KV engine records which versions were destroyed or purged."""

reads_separate_cbc_keys = _from(FeatureLevel.V0_3)
"""The transit engine derives a separate key for AES-CBC if a key version says so."""

applies_pki_subject_rules = _from(FeatureLevel.V0_3)
"""The PKI engine applies a role's rules for the subject."""

ignores_ed25519_key_bits = _from(FeatureLevel.V0_3)
"""The PKI engine does not require a role's key size of Ed25519 keys."""

applies_ldap_alias_setting = _from(FeatureLevel.V0_3)
"""LDAP searches follow `dereference_aliases`."""

retries_aws_user_removal = _from(FeatureLevel.V0_3)
"""The AWS engine's periodic task looks again for a user that was not yet visible."""

# False while a member may run 0.3.0. Remove these with feature level 2.

accepts_batches = _from(FeatureLevel.V0_4)
"""The leader accepts the batches that followers have evaluated."""

accepts_unique_names = _from(FeatureLevel.V0_4)
"""The leader decodes `Request.unique_name`."""

checks_listings = _from(FeatureLevel.V0_4)
"""Members check range preconditions, so writes need no marker records."""

checks_revoked_prefixes = _from(FeatureLevel.V0_4)
"""Members reject a token whose creation path was revoked, so the request need not scan."""

knows_demote_only = _from(FeatureLevel.V0_4)
"""Members send no data to a former primary that is listed only to be demoted."""

knows_vault_mode = _from(FeatureLevel.V0_4)
"""Members read the Vault mode setting."""

encodes_any_country = _from(FeatureLevel.V0_4)
"""The PKI engine can encode a country that is not a printable two-letter code."""

# False while a member may run 0.4.0. Remove these with feature level 3.

compares_histories = _from(FeatureLevel.V0_5)
"""Members read the history ID that precedes a Raft message."""

revokes_tokens_by_mount = _from(FeatureLevel.V0_5)
"""Members reject a token whose revoked prefix begins with the UUID of its auth method."""

answers_lease_queries = _from(FeatureLevel.V0_5)
"""Other clusters say whether they have leases under a prefix."""

# False while a member may run 0.5.0. Remove these with feature level 4.

separates_revocation_queues = _from(FeatureLevel.V0_6)
"""A leader finds the work that follows an explicit revocation and an expiry in separate queues."""

indexes_deadlines = _from(FeatureLevel.V0_6)
"""Members update a KV mount's index of deadlines when they write a secret."""

separates_certificate_versions = _from(FeatureLevel.V0_6)
"""Members read the earlier versions of a managed certificate from their own records."""

rotates_before_expiry = _from(FeatureLevel.V0_6)
"""Members schedule a transit key's rotation by the expiry of its latest version."""

# False while a member may run 0.6.0. Remove these with feature level 5.

remembers_token_expiry = _from(FeatureLevel.V0_7)
"""Members read `until` of a current signing key as the expiry of its tokens, and not of the key."""

reads_obligations = _from(FeatureLevel.V0_7)
"""Members find pending removals in the core's format, and keep a removed mount's storage until they are done."""

stores_omission_of_unset_fields = _from(FeatureLevel.V0_7)
"""Members keep `omits_unset` in the setting of Vault mode."""

# False while a member may run 0.7.0. Remove these with feature level 6.

orders_restores = _from(FeatureLevel.V0_8)
"""A leader tells a later snapshot from an earlier one, and needs no digests of the records that restores removed."""

# False while a member may run 0.8.0. Remove these with feature level 7.

accepts_final_slashes = _from(FeatureLevel.V0_9)
"""The leader decodes `Request.has_final_slash` and `Request.has_empty_filter`."""

keeps_former_ids = _from(FeatureLevel.V0_9)
"""Members keep `Secondary.former_id` when they rewrite the replication state."""
