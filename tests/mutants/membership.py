"""Membership bugs: majorities that do not overlap."""

from mutants.edit import Edit
from mutants.mutant import Mutant, raft, safety, scene, unit

_MAJORITY = (
    "            own if node_id == self._self_id else of(self.progress[node_id])\n"
    "            for node_id in self._journal.configurations."
)

MUTANTS = (
    Mutant(
        "removal_that_leaves_the_unreached",
        "the voters left cannot elect a leader: one of them has a new disk, which gives no vote",
        Edit(
            raft("progress"),
            "Progress.is_present",
            "self.connected and self.contact_s >= heard_s and (self.match >= index) and self.has_acknowledged_entries",
            "self.connected and self.contact_s >= heard_s and self.has_acknowledged_entries",
        ),
        (safety("voter_removal_is_rejected_if_quorum_needs_unreached_voter"),),
    ),
    Mutant(
        "removal_that_leaves_the_dead",
        "one of three nodes is dead, a healthy one is removed, and nothing can be committed any more",
        Edit(
            raft("progress"),
            "Progress.is_present",
            "self.connected and self.contact_s >= heard_s and (self.match >= index) and self.has_acknowledged_entries",
            "self.match >= index and self.has_acknowledged_entries",
        ),
        (safety("healthy_voter_removal_is_rejected_if_quorum_needs_down_voter"),),
    ),
    Mutant(
        "two_changes_at_once",
        "two changes that are not committed make majorities that do not overlap",
        Edit(
            raft("membership_changes"),
            "MemberChanges._may_append_change",
            "leadership.read_ready and self._journal.configurations.index <= leadership.commit",
            "leadership.read_ready",
        ),
        (
            scene("fault_b6_concurrent_changes"),
            safety("no_membership_change_before_the_terms_no_op_and_only_one_at_a_time"),
        ),
    ),
    Mutant(
        "change_before_the_no_op",
        "a new leader's change and one of an earlier term that is not committed are in force at once",
        Edit(
            raft("membership_changes"),
            "MemberChanges._may_append_change",
            "leadership.read_ready and self._journal.configurations.index <= leadership.commit",
            "self._journal.configurations.index <= leadership.commit",
        ),
        (
            scene("paper_6_one_change_at_a_time"),
            safety("the_terms_no_op_guards_membership_even_when_the_change_before_is_committed"),
        ),
    ),
    Mutant(
        "learner_counts",
        "an entry is committed on the word of a member that does not vote",
        Edit(
            raft("leader"),
            "Leadership._majority",
            "[own if node_id == self._self_id else of(self.progress[node_id]) for node_id in "
            "self._journal.configurations.voters]",
            "[own if node_id == self._self_id else of(self.progress[node_id]) for node_id in "
            "self._journal.configurations.peers]",
        ),
        (scene("paper_6_learner_does_not_count"), scene("paper_6_add_a_server")),
    ),
    Mutant(
        "change_in_effect_only_when_committed",
        "a change is committed by the majority before it, and two leaders see different ones",
        Edit(
            raft("leader"),
            "Leadership._majority",
            "[own if node_id == self._self_id else of(self.progress[node_id]) for node_id in "
            "self._journal.configurations.voters]",
            "[own if node_id == self._self_id else of(self.progress[node_id]) for node_id in "
            "self._journal.configurations.at(self.commit).configuration.voters]",
        ),
        (scene("paper_6_leader_removes_itself"),),
    ),
    Mutant(
        "removed_leader_counts_itself",
        "a leader that removes itself commits its removal without a majority of those who stay",
        Edit(
            raft("leader"), "Leadership._majority", "reached_by_majority(values)", "reached_by_majority([*values, own])"
        ),
        (scene("paper_6_leader_removes_itself"),),
    ),
    Mutant(
        "truncated_change_stays",
        "a change that was never committed stays in force at one node",
        Edit(raft("journal"), "Journal.truncate", "self.configurations.truncate(from_index)", ""),
        (
            scene("paper_6_one_change_at_a_time"),
            safety("truncated_membership_change_is_reverted"),
        ),
    ),
    Mutant(
        "change_forgotten_over_a_restart",
        "a node that restarts counts by a configuration that its log has left behind",
        Edit(
            raft("journal"),
            "Journal._load_entry",
            "self._hold(entry)\nself._note_configuration(entry)",
            "self._hold(entry)",
        ),
        (
            scene("paper_6_change_survives_restart"),
            safety("log_membership_overrides_config_after_restart"),
        ),
    ),
    Mutant(
        "promotion_during_another_change",
        "a promotion and a change that is not committed make majorities that do not overlap",
        Edit(
            raft("membership_changes"),
            "MemberChanges.promote_learners",
            "not current.promoting or not self._may_append_change(leadership)",
            "not current.promoting",
        ),
        (safety("no_learner_is_promoted_while_another_change_is_not_committed"),),
    ),
    Mutant(
        "learner_promoted_before_it_caught_up",
        "a voter that lacks the log makes the cluster wait, or fail, for it",
        Edit(raft("progress"), "Progress.finished_round_in_time", "if self.match < self.round_end: ...", ""),
        (unit("liveness", "learner_is_promoted_only_after_fast_catch_up_round"),),
    ),
)
