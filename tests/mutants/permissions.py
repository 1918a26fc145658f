"""Authorization bugs."""

from mutants.edit import Edit
from mutants.mutant import Mutant

_SEALED_NODE = "test_seal_during_audit_withholds_response"
_AUDITED_SEAL = (f"tests/unit/core/audit/test_core_audit.py::{_SEALED_NODE}",)
_UNRECORDED = "tests/unit/core/audit/test_core_audit.py::test_no_proposal_or_rejection_precedes_request_audit"

_KEPT = ("tests/property/core/test_core_decision_cache.py::test_cached_decision_never_outlives_its_grant",)


def _settled(name: str) -> tuple[str, ...]:
    return (f"tests/unit/cluster/raft/test_raft_pending_writes.py::{name}",)


def _life(name: str) -> tuple[str, ...]:
    return (f"tests/unit/core/tokens/test_core_token_lifecycle.py::{name}",)


def _fleet(name: str) -> tuple[str, ...]:
    return (f"tests/unit/core/reads/test_core_fleet.py::test_{name}",)


def _cache(name: str) -> tuple[str, ...]:
    return (f"tests/unit/storage/test_storage_cache.py::test_{name}",)


_KINDS_OF_WRITE = "test_create_and_update_do_not_share_cached_decision"
_MODEL = ("tests/property/core/test_core_permissions_model.py::test_authorization_matches_reference_model",)

_GENERATED = ("tests/property/gateways/test_generated_access.py::test_every_api_agrees_with_the_model",)

_FILTERS = "tests/unit/core/policy/test_core_list_filters.py"
_FILTERED_LISTS = "tests/property/gateways/test_filtered_lists.py"

MUTANTS = (
    Mutant(
        "permissions_list_filter_is_shared_through_the_decision_cache",
        "a caller sees the entries that an earlier caller was allowed to see",
        Edit(
            "core/pipeline/admission.py",
            "Admission.route",
            "call.kind not in _CACHEABLE or route.spec.delegates or not is_shared or admitted.is_filtered",
            "call.kind not in _CACHEABLE or route.spec.delegates or not is_shared",
        ),
        (f"{_FILTERS}::test_each_request_checks_the_entries_for_its_own_address",),
    ),
    Mutant(
        "permissions_list_filter_is_skipped_by_folder_walks",
        "a search, or its cursor, names hidden secrets",
        Edit(
            "engines/kv/listing/folder_walk.py", "walk_folder", "shows = await find_filter(subfolder)", "shows = None"
        ),
        (f"{_FILTERED_LISTS}::test_search_and_its_cursors",),
    ),
    Mutant(
        "permissions_a_folder_stands_for_a_name_with_a_rule_of_its_own",
        "who may not read one secret of a folder reads it after another one",
        Edit("core/policy/patterns.py", "Trie.same_for_siblings", "if folder in self._folders: ...", ""),
        ("tests/property/core/test_core_cached_reads.py::test_cached_read_equals_uncached",),
    ),
    Mutant(
        "permissions_deny_is_ignored",
        "what a policy denies is allowed by a broader rule",
        Edit(
            "core/policy/acl.py",
            "_by_pattern",
            "for pattern, rules in matches: ...",
            "for pattern, rules in matches:\n    if Capability.DENY not in rules.capabilities: ...",
        ),
        _MODEL,
    ),
    Mutant(
        "permissions_child_outlives_its_parent",
        "a token that was made with a revoked one is still good",
        Edit(
            "core/tokens/store.py",
            "effective_expiration",
            "if record is None:\n    return LONG_AGO",
            "if record is None:\n    return expires_at",
        ),
        _MODEL,
    ),
    Mutant(
        "permissions_old_path_of_a_mount_is_served",
        "policies on a mount's old path give what was moved away from them",
        Edit("core/sys/mounts.py", "_move", "mounts.pop(source, None)", "mounts.get(source)"),
        _MODEL,
    ),
    Mutant(
        "permissions_records_of_a_disabled_mount_stay",
        "what was destroyed with its mount is still on the disks",
        Edit("core/sys/mounts.py", "_drop", "(*table.dropping, mount.records(scope))", "table.dropping"),
        _MODEL,
    ),
    Mutant(
        "permissions_a_token_gives_more_than_it_has",
        "whoever may make tokens may do everything",
        Edit("core/tokens/grants.py", "GrantRules._policies_from_parent", "requested <= held", "requested"),
        _life("test_child_policies_are_subset_of_parent"),
    ),
    Mutant(
        "permissions_generated_a_more_specific_grant_overrides_any_denial",
        "a denial of `secret/data/+/prod/*` denies nothing beside a grant of `secret/data/shop/*`",
        Edit("common/policy_denials.py", "is_exception", "return covers(denial, grant)", "return True"),
        _GENERATED,
    ),
    Mutant(
        "permissions_generated_a_child_sheds_its_creators_denials",
        "a token reads what it is denied by creating a child without the denying policy",
        Edit(
            "core/tokens/creation.py",
            "create_token",
            "await inherit_ceilings(ctx, tree, entry, find_restricting)",
            "entry",
        ),
        _GENERATED,
    ),
    Mutant(
        "permissions_generated_a_denial_needs_the_stored_letter_case",
        "a denial of the policy `Prod-Admin` lets its holder replace `prod-admin`",
        Edit("core/policy/evaluation.py", "Evaluator.split", "is_caseless and (not self.ignores_case)", "False"),
        _GENERATED,
    ),
    Mutant(
        "permissions_role_token_inherits_cidrs",
        "in Vault mode, the tokens that a scheduler creates for its jobs work only at the scheduler's address",
        Edit(
            "core/tokens/grants.py",
            "VaultGrantRules._bound_cidrs",
            "self._role.token_bound_cidrs if is_free else self._parent.bound_cidrs",
            "self._role.token_bound_cidrs or self._parent.bound_cidrs",
        ),
        ("tests/unit/core/tokens/test_core_token_grants.py::test_created_token_follows_the_mode",),
    ),
    Mutant(
        "permissions_logins_outlive_their_method",
        "tokens of an auth method that was disabled are still good",
        Edit("core/tokens/store.py", "effective_expiration", "entry.mount not in mounted", "not mounted"),
        _MODEL,
    ),
    Mutant(
        "permissions_a_decision_is_kept_too_long",
        "whoever was let in once is let in for as long as the node runs",
        Edit(
            "storage/cache.py",
            "RecordCache.applied",
            "if watch is not None:\n    watch.changed = True",
            "if watch is not None:\n    watch.changed = False",
        ),
        (*_KEPT, *_MODEL),
    ),
    Mutant(
        "permissions_decisions_are_shared_despite_templates",
        "a user reads another user's secrets after their owner has read them",
        Edit("core/policy/store.py", "StoredPolicies.decision_key", "rendered if any(rendered) else ()", "()"),
        _fleet("tokens_whose_templates_render_differently_share_no_decision"),
    ),
    Mutant(
        "permissions_decisions_are_shared_between_namespaces",
        "a token is authorized by another namespace's policy of the same name",
        Edit(
            "core/policy/store.py",
            "StoredPolicies.decision_key",
            "(token.scope.uuid, is_root, token.policies, rendered if any(rendered) else (), ceilings)",
            "(is_root, token.policies, rendered if any(rendered) else (), ceilings)",
        ),
        _fleet("tokens_of_different_namespaces_share_no_decision"),
    ),
    Mutant(
        "permissions_a_shared_decision_ignores_bound_cidrs",
        "a token works outside its networks once another token has read the secret",
        Edit(
            "core/reads/decision_cache.py",
            "DecisionCache.find_session",
            "entry.num_uses or (entry.bound_cidrs and (not address_allowed(entry, request.remote_address)))",
            "entry.num_uses",
        ),
        _fleet("a_shared_decision_does_not_admit_a_token_outside_its_networks"),
    ),
    Mutant(
        "permissions_a_secret_is_kept_although_it_was_changed",
        "readers go on being given the password of before a rotation",
        Edit("storage/cache.py", "RecordCache.applied", "self._drop_sealed(key)", ""),
        _cache("raw_record_cache_follows_every_change"),
    ),
    Mutant(
        "permissions_a_secret_is_kept_although_it_was_changed_while_it_was_read",
        "readers go on being given the password of before a rotation",
        Edit(
            "storage/cache.py",
            "RecordCache.sealed",
            "applies == self.applies",
            "True",
        ),
        _cache("record_changed_during_read_is_not_cached_stale"),
    ),
    Mutant(
        "permissions_a_decision_on_making_a_secret_allows_changing_it",
        "who may only make secrets overwrites them once a secret of that name was made",
        Edit(
            "core/pipeline/admission.py",
            "Admission.admit_cached",
            "await self._effective_operation(txn, route, context) is operation",
            "True",
        ),
        (f"tests/unit/core/pipeline/test_core_request_path.py::{_KINDS_OF_WRITE}",),
    ),
    Mutant(
        "permissions_a_write_does_not_wait_for_its_audit_entry",
        "somebody changes secrets and nobody can say who",
        Edit(
            "core/pipeline/write_path.py",
            "WritePath._authorize_and_commit.evaluate",
            "await call.trail.decision()\nreturn evaluated",
            "return evaluated",
        ),
        (_UNRECORDED,),
    ),
    Mutant(
        "permissions_a_decision_is_kept_although_a_record_changed_meanwhile",
        "a token that is revoked while it is looked up stays good",
        Edit(
            "storage/transaction.py",
            "_WatchingTransaction._opened",
            "watch = self._watching.watch(key)\nresult = await super()._opened(key)",
            "result = await super()._opened(key)\nwatch = self._watching.watch(key)",
        ),
        _cache("value_is_not_cached_if_record_changes_during_read"),
    ),
    Mutant(
        "permissions_a_kept_decision_forgets_what_it_was_made_of",
        "a token outlives the mount table, the entity or the parent that its decision was made of",
        Edit(
            "storage/transaction.py",
            "_WatchingTransaction._rely_on",
            "self.watches.extend(kept.watches)",
            "self.watches.extend(kept.watches[:0])",
        ),
        _cache("dependencies_are_transitive"),
    ),
    Mutant(
        "permissions_a_kept_token_does_not_end",
        "a token that was used once lives for ever",
        Edit(
            "core/tokens/store.py",
            "check",
            "token is None or token.expires_at <= now or (not address_allowed(token.entry, remote_address))",
            "token is None or not address_allowed(token.entry, remote_address)",
        ),
        _life("test_cached_token_is_rejected_after_expiry"),
    ),
    Mutant(
        "permissions_a_kept_token_is_bound_to_no_network",
        "a stolen token works from everywhere once its owner has used it",
        Edit(
            "core/tokens/store.py",
            "check",
            "token is None or token.expires_at <= now or (not address_allowed(token.entry, remote_address))",
            "token is None or token.expires_at <= now",
        ),
        _life("test_bound_cidrs_are_enforced"),
    ),
    Mutant(
        "permissions_preconditions_are_left_out_while_a_revocation_is_on_its_way",
        "a write takes effect behind the revocation of its token",
        Edit(
            "core/pipeline/committer.py",
            "Committer._stable_at",
            "self.consensus.stable_position(relied_on)",
            "self.consensus.stable_position(())",
        ),
        _KEPT,
    ),
    Mutant(
        "permissions_what_is_appended_counts_as_applied",
        "a write takes effect behind a revocation that was appended before it",
        Edit(
            "cluster/raft/proposals.py",
            "Proposals.take_group",
            "proposal.taken = True",
            "proposal.taken = True\nself._written(proposal)",
        ),
        _settled("test_batch_is_pending_from_queue_until_applied"),
    ),
    Mutant(
        "permissions_a_new_leader_trusts_a_state_that_is_not_its_own_yet",
        "a write takes effect behind a revocation that the leader before had appended",
        Edit(
            "cluster/raft/raft.py",
            "Raft.stable_position",
            "self.ready and (not self.proposals.write_any(keys))",
            "not self.proposals.write_any(keys)",
        ),
        _settled("test_all_keys_are_pending_until_leader_applies_no_op"),
    ),
    Mutant(
        "permissions_a_sealed_node_gives_the_answer_that_it_was_auditing",
        "a secret leaves a node that has dropped its keys",
        Edit("core/reads/read_path.py", "ReadPath._withhold_if_sealed", "self.intake.gate()", "pass"),
        _AUDITED_SEAL,
    ),
    Mutant(
        "permissions_refusals_take_no_use",
        "a token for one request is good for any number of guesses",
        Edit("core/pipeline/write_path.py", "WritePath._commit", "await self._consume_use(write)", "pass"),
        _MODEL,
    ),
)
