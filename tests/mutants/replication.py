"""Log replication bugs: lost acknowledged entries, wrong commits and undetected divergence."""

from mutants.edit import Edit
from mutants.mutant import Mutant, raft, safety, scene, unit

MUTANTS = (
    Mutant(
        "figure_8",
        "an entry of an earlier term is committed by counting, and overwritten by the next leader",
        Edit(
            raft("leader"),
            "Leadership.committable",
            "index > self.commit and self._journal.entry(index).term == self._term",
            "index > self.commit",
        ),
        (
            scene("paper_5_4_2_figure_8"),
            safety("a_leader_commits_by_counting_only_entries_of_its_own_term"),
        ),
    ),
    Mutant(
        "stale_terms_acknowledgements",
        "an acknowledgement of an earlier leadership counts for entries that were overwritten since",
        Edit(
            raft("raft"),
            "Raft._on_append_reply",
            "self.leadership is not None and message.term == self.term",
            "self.leadership is not None",
        ),
        (scene("fault_b4_stale_acknowledgements"), safety("stale_term_acknowledgement_is_ignored")),
    ),
    Mutant(
        "matching_entries_truncated",
        "an older AppendEntries removes entries that were acknowledged since",
        Edit(raft("append_entries"), "accept", "message.entries[fresh:]", "message.entries"),
        (
            scene("fault_b1_matching_entries_stay"),
            safety("entries_that_match_are_never_truncated_by_an_older_append"),
        ),
    ),
    Mutant(
        "committed_entries_truncated",
        "a conflict with what is committed is settled by deleting it",
        Edit(raft("append_entries"), "_count_existing", "if entry.index <= commit: ...", ""),
        (safety("a_conflict_with_a_committed_entry_stops_the_node"),),
    ),
    Mutant(
        "commit_beyond_what_was_compared",
        "a follower applies entries of its own that its leader does not have",
        Edit(
            raft("raft"),
            "Raft._on_append",
            "min(message.commit, verdict.index)",
            "min(message.commit, self.log.last_index)",
        ),
        (
            safety("commit_index_never_exceeds_last_matched_index"),
            scene("paper_5_3_consistency_check"),
        ),
    ),
    Mutant(
        "commit_message_without_its_term",
        "a follower commits another entry than the leader did, at the same index",
        Edit(
            raft("raft"),
            "Raft._on_commit",
            "entry is not None and entry.term == message.index_term",
            "entry is not None",
        ),
        (safety("commit_message_requires_leader_and_matching_entry_term"),),
    ),
    Mutant(
        "commit_falls",
        "a node that was told of a commit forgets it and may truncate what it applied",
        Edit(
            raft("raft"),
            "Raft._on_append",
            "max(self.commit, min(message.commit, verdict.index))",
            "min(message.commit, verdict.index)",
        ),
        (scene("fault_b1_matching_entries_stay"),),
    ),
    Mutant(
        "commit_message_takes_commit_back",
        "a Commit that comes late makes a node forget what is committed",
        Edit(raft("raft"), "Raft._on_commit", "max(self.commit, message.index)", "message.index"),
        (scene("fault_b1_matching_entries_stay"),),
    ),
    Mutant(
        "match_falls",
        "a late acknowledgement takes back what is known to be replicated",
        Edit(raft("progress"), "Progress.acknowledged", "max(self.match, index)", "index"),
        (scene("fault_b1_matching_entries_stay"), scene("paper_5_3_pipeline")),
    ),
    Mutant(
        "next_falls_below_match",
        "a late rejection makes the leader send again what is acknowledged",
        Edit(raft("progress"), "Progress.rejected", "max(self.match + 1, min(hint, index))", "min(hint, index)"),
        (safety("next_index_stays_above_match_index"),),
    ),
    Mutant(
        "entry_before_is_not_compared",
        "entries are taken where the log before them is another one",
        Edit(raft("append_entries"), "accept", "previous is not None and previous.term != message.prev_term", "False"),
        (scene("paper_5_3_consistency_check"), safety("a_conflict_skips_the_whole_term_but_nothing_committed")),
    ),
    Mutant(
        "append_below_the_base_refused",
        "a member that has trimmed further than its leader knows is taken for one that lost entries",
        Edit(
            raft("append_entries"),
            "accept",
            "previous is None and message.prev_index > journal.last_index",
            "previous is None",
        ),
        (safety("append_below_log_base_counts_as_committed"),),
    ),
    Mutant(
        "digest_before_is_not_compared",
        "two histories that differ go on side by side unnoticed",
        Edit(
            raft("append_entries"), "accept", "previous is not None and previous.digest != message.prev_digest", "False"
        ),
        (
            scene("own_histories_that_differ"),
            safety("a_different_digest_at_the_same_index_and_term_is_divergence"),
        ),
    ),
    Mutant(
        "digest_chain_is_not_checked",
        "a leader with damaged memory spreads what it holds",
        Edit(raft("append_entries"), "accept", "_check_chain(journal, new)", ""),
        (safety("entries_that_break_the_digest_chain_are_rejected_before_anything_changes"),),
    ),
    Mutant(
        "applied_answer_to_the_wrong_client",
        "a client is told that its write was applied when another leader's entry took its place",
        Edit(raft("proposals"), "Proposals.applied", "appended_term != term", "appended_term < 0"),
        (unit("components", "proposal_does_not_match_entry_from_another_term"),),
    ),
    Mutant(
        "older_session_is_still_heard",
        "what was sent over an older session arrives after what was sent over the newer one",
        Edit("cluster/peer/incoming.py", "Incoming.session_made", "self._mute(older, 'superseded')", "pass"),
        ("tests/unit/cluster/peer/test_peer_links.py::test_new_session_replaces_older_session",),
    ),
)
