"""Bugs in replication between clusters: incomplete copies, split-brain and lost writes."""

from mutants.edit import Edit
from mutants.mutant import Mutant


def clusters(name: str) -> str:
    """A scenario of two clusters."""
    return f"tests/unit/cluster/replication/test_replication_clusters.py::test_{name}"


def copies(name: str) -> str:
    """A scenario in which a secondary receives a differential copy."""
    return f"tests/unit/cluster/replication/test_replication_copies.py::test_{name}"


def chains(name: str) -> str:
    """A scenario with chained secondaries."""
    return f"tests/unit/cluster/replication/test_replication_chains.py::test_{name}"


def fencing(name: str) -> str:
    """A test of stop-writes-after."""
    return f"tests/unit/cluster/replication/test_replication_fencing.py::test_{name}"


def performance(name: str) -> str:
    """A scenario with a performance secondary."""
    return f"tests/unit/cluster/replication/test_replication_performance.py::test_{name}"


def promotion(name: str) -> str:
    """A scenario in which a promotion could destroy data."""
    return f"tests/unit/cluster/replication/test_replication_promotion.py::test_{name}"


def source(file: str) -> str:
    return f"cluster/replication/{file}.py"


MUTANTS = (
    Mutant(
        "fenced_primary_rotates",
        "a fenced primary sets its old password in a database again, after the promoted cluster has rotated it",
        Edit(
            "core/background/periodic.py",
            "PeriodicWork.step",
            "if due is None: ...\nself._check_side_effects()",
            "if due is None: ...",
        ),
        (fencing("periodic_work_ends_before_a_promotion_does"),),
    ),
    Mutant(
        "fenced_primary_revokes",
        "a fenced primary revokes credentials whose lease the promoted cluster has renewed",
        Edit(
            "core/leases/engine_calls.py",
            "LeaseHooks.check_allowed",
            "self._check_side_effects()\nif not self.in_view(entry) and current_permit() is None: ...",
            "if not self.in_view(entry) and current_permit() is None: ...",
        ),
        (fencing("a_fenced_primary_neither_creates_nor_revokes_credentials"),),
    ),
    Mutant(
        "fence_counts_one_secondary",
        "a primary accepts writes after a promotion, because another secondary keeps up",
        Edit(
            source("fencing"),
            "Fence._check",
            "self._silent_s(secondary) > limit_s * lease_fraction",
            "secondary == _promotable(replication_state)[0] and self._silent_s(secondary) > limit_s * lease_fraction",
        ),
        (fencing("primary_is_fenced_for_promotion_despite_healthy_secondary"),),
    ),
    Mutant(
        "copy_goes_on_from_its_end",
        "what was written while a copy was made is missing in it",
        Edit(source("copying"), "FullCopy._finish", "(self._start, self._latest)", "(self._latest, self._latest)"),
        (copies("copy_includes_concurrent_writes"),),
    ),
    Mutant(
        "feed_of_another_log",
        "a secondary goes on from a place that its primary's log does not have",
        Edit(
            source("backlog"),
            "Backlog.knows",
            "0 < offset <= len(self._entries) and self._entries[offset - 1][0].digest == digest",
            "0 < offset <= len(self._entries)",
        ),
        ("tests/unit/cluster/replication/test_replication_backlog.py::test_backlog_position_needs_digest_and_index",),
    ),
    Mutant(
        "restored_secondary_trusts_its_bookmark",
        "a secondary that was restored from an old snapshot lacks what came since, and says that it has all",
        Edit(
            source("receiver"),
            "Receiver._must_copy",
            "not bookmark.digest or bookmark.copying or bookmark.epoch != replication_state.epoch.id or "
            "(bookmark.restored_at != self._raft.state.restored_at)",
            "not bookmark.digest or bookmark.copying or bookmark.epoch != replication_state.epoch.id",
        ),
        (copies("secondary_restored_from_old_snapshot_detects_it_is_stale"),),
    ),
    Mutant(
        "superseded_without_a_fence",
        "a write that was under way when another cluster was promoted is acknowledged, and in no list",
        Edit(
            source("state_writer"),
            "ReplicationStateWriter._fence",
            "Batch(puts=(Put(KEYRING_KEY, keyring.value),), preconditions=(unchanged,))",
            "Batch()",
        ),
        (clusters("writes_in_flight_at_superseded_primary_are_not_applied"),),
    ),
    Mutant(
        "unsent_is_thrown_away",
        "what an old primary had not sent is gone when it follows the other one",
        Edit(
            source("transitions"),
            "Transitions._retain",
            "unsent.retain_unsent(self._raft.state, epoch=epoch.id, fork=fork, first=first, end=end, "
            "now_ms=self._runtime.now_ms(), write=write)",
            "unsent.retain_unsent(self._raft.state, epoch=epoch.id, fork=replace(fork, "
            "after=self._raft.state.last_revision), first=first, end=end, now_ms=self._runtime.now_ms(), "
            "write=write)",
        ),
        (clusters("returning_primary_retains_unsent_writes_and_follows"),),
    ),
    Mutant(
        "promotion_does_not_wait",
        "two primaries take writes, though the first was to stop without its secondary",
        Edit(source("promotion_wait"), "PromotionWait.primary_stopped", "await self._wait(attempt)", ""),
        (clusters("primary_is_fenced_before_promotion_completes"),),
    ),
    Mutant(
        "half_a_copy_is_promoted",
        "a secondary whose primary was lost in the middle of a copy serves records of two moments",
        Edit(source("transitions"), "Transitions._become_primary", "if held.behind: await self._roll_back()", "pass"),
        (copies("copy_is_rolled_back_when_primary_is_lost"),),
    ),
    Mutant(
        "secondary_token_stays_valid",
        "whoever finds a used token gets a copy of everything",
        Edit(
            source("secondaries"),
            "Secondaries.admit",
            "tuple((entry for entry in replication_state.invitations if entry is not invitation))",
            "replication_state.invitations",
        ),
        (clusters("activation_token_is_single_use_and_expires"),),
    ),
    Mutant(
        "revoked_secondary_is_fed",
        "a secondary that was revoked goes on to get every secret",
        Edit(
            source("secondaries"),
            "Secondaries.revoke",
            "replace(replication_state, secondaries=secondaries, invitations=invitations, announce_to=announce_to)",
            "replace(replication_state, invitations=invitations, announce_to=announce_to)",
        ),
        (clusters("revoked_secondary_receives_no_data"),),
    ),
    Mutant(
        "request_taken_twice",
        "a write that a client sends again after a failover takes effect a second time",
        Edit(
            source("backlog"),
            "changes_of",
            "Change(outcome.revision, batch.puts, batch.deletes, batch.request)",
            "Change(outcome.revision, batch.puts, batch.deletes)",
        ),
        (clusters("write_retried_after_failover_applies_once"),),
    ),
    Mutant(
        "undone_requests_count",
        "a write that a promotion undid is said to have taken effect when its client sends it again",
        Edit(
            source("receiver"),
            "Receiver.commit",
            "changes = tuple((replace(change, request=None) for change in changes))",
            "",
        ),
        (copies("rolled_back_write_applies_on_retry"),),
    ),
    Mutant(
        "half_a_copy_is_reported",
        "the primary says that writes are copied which a promotion would lose",
        Edit(
            source("reporter"),
            "Reporter.step",
            "bookmark is not None and (bookmark.forked or not bookmark.whole)",
            "False",
        ),
        (copies("rolled_back_write_applies_on_retry"),),
    ),
    Mutant(
        "half_a_copy_is_passed_on",
        "a secondary of a performance secondary takes half of a copy for a state",
        Edit(source("backlog"), "changes_of", "raise InconsistentState", "pass"),
        (chains("copy_reaches_downstream_secondary_only_when_complete"),),
    ),
    Mutant(
        "retry_after_a_copy",
        "a write that was copied takes effect a second time when it is sent again after a promotion",
        Edit(source("replication"), "Replication.check_retry", "now_ms and now_ms - age_ms < since_ms", "False"),
        (clusters("retry_with_unknown_outcome_is_rejected_after_copy_and_promotion"),),
    ),
    Mutant(
        "asks_as_another",
        "a secondary that gets less than everything asks as one that gets all",
        Edit(
            source("source"),
            "Source.require_secondary",
            "proven and (not any((authority in fingerprints(site.authority) for site in sites)))",
            "False and (not any((authority in fingerprints(site.authority) for site in sites)))",
        ),
        (performance("filtered_secondary_cannot_request_unfiltered_data"),),
    ),
    Mutant(
        "filtered_data_is_not_retained",
        "promoting a filtered secondary deletes the excluded data from every cluster",
        Edit(
            source("unsent"),
            "_find_unsent",
            "state.revision_of(stored) > fork.after or not received.has(key)",
            "state.revision_of(stored) > fork.after",
        ),
        (promotion("filtered_data_survives_on_the_old_primary_its_dr_secondary_and_a_sibling"),),
    ),
    Mutant(
        "dr_secondary_copies_before_retaining",
        "a DR secondary loses the data that its primary's successor never had",
        Edit(source("copying"), "FullCopy.__init__", "replication_state.shared_epochs[-1].id", "''"),
        (promotion("a_dr_secondary_retains_filtered_data_even_if_it_could_copy_before_its_next_report"),),
    ),
    Mutant(
        "revoked_secondary_supersedes",
        "a revoked secondary that is promoted for a drill stops the primary",
        Edit(source("replication"), "Replication._check_announcement", "self._check_known(caller, site)", ""),
        (promotion("a_revoked_secondary_with_a_trusted_ca_supersedes_neither_the_primary_nor_a_sibling"),),
    ),
    Mutant(
        "stalled_copy_is_not_rolled_back",
        "a performance secondary that loses its primary during a copy never serves again",
        Edit(
            source("receiver"),
            "Receiver.step",
            "if replication_state.mode is Mode.PERFORMANCE:\n"
            "    await self._roll_back_if_stalled()\n"
            "return IDLE_S if trouble.rejected else RETRY_DELAY_S",
            "if replication_state.mode is Mode.PERFORMANCE:\n"
            "    pass\n"
            "return IDLE_S if trouble.rejected else RETRY_DELAY_S",
        ),
        (promotion("a_performance_secondary_that_loses_its_primary_during_a_copy_serves_again_and_resumes_later"),),
    ),
    Mutant(
        "deletion_journal_is_pruned_early",
        "a deletion that one secondary lacks is forgotten",
        Edit(
            source("source"),
            "Source.replicated_revision",
            "min(revisions, default=self._raft.state.last_revision)",
            "max(revisions, default=self._raft.state.last_revision)",
        ),
        (promotion("the_deletion_journal_is_pruned_when_all_secondaries_have_the_deletion_and_has_a_size_limit"),),
    ),
)
