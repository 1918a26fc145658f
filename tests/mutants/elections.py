"""Election bugs: two leaders in a term, leaders without committed entries, and needless leader changes."""

from mutants.edit import Edit
from mutants.mutant import Mutant, raft, safety, scene, unit

MUTANTS = (
    Mutant(
        "vote_twice_in_a_term",
        "two candidates win the same term",
        Edit(
            raft("vote_rules"),
            "grants_vote",
            "asked_term == own_term and voted_for in (None, candidate) and up_to_date",
            "asked_term == own_term and up_to_date",
        ),
        (unit("components", "vote_granting_rules"), scene("paper_5_2_one_vote_a_term")),
    ),
    Mutant(
        "vote_without_log_check",
        "a leader is elected whose log lacks committed entries, and overwrites them",
        Edit(
            raft("vote_rules"),
            "grants_vote",
            "asked_term == own_term and voted_for in (None, candidate) and up_to_date",
            "asked_term == own_term and voted_for in (None, candidate)",
        ),
        (scene("paper_5_4_1_election_restriction"), scene("paper_5_4_2_figure_8_e")),
    ),
    Mutant(
        "logs_compared_by_length",
        "a longer log of an older term beats one that holds committed entries",
        Edit(
            raft("vote_rules"),
            "log_is_up_to_date",
            "(candidate_term, candidate_index) >= (last_term, last_index)",
            "candidate_index >= last_index",
        ),
        (unit("components", "a_log_is_compared_by_term_first"), scene("paper_5_4_1_election_restriction")),
    ),
    Mutant(
        "vote_not_durable_before_the_reply",
        "after a loss of power the voter votes again in the same term",
        Edit(
            raft("raft"),
            "Raft._on_vote",
            "self._post(node_id, VoteReply(term=self.term, granted=granted))",
            "self._send(node_id, VoteReply(term=self.term, granted=granted))",
        ),
        (scene("paper_5_2_one_vote_a_term"), safety("a_vote_is_durable_before_it_is_sent")),
    ),
    Mutant(
        "own_vote_counts_at_once",
        "a candidate leads in a term that its disk does not know, and may vote in it again after a loss of power",
        Edit(
            raft("raft"),
            "Raft._become_candidate",
            "self._post(self.node_id, VoteReply(term=self.term, granted=True))",
            "self._on_vote_reply(self.node_id, VoteReply(term=self.term, granted=True))",
        ),
        (safety("a_candidates_own_vote_counts_only_when_it_is_durable"), scene("paper_5_2_own_vote")),
    ),
    Mutant(
        "half_is_a_majority",
        "two halves of a cluster of four elect a leader each",
        Edit(raft("quorum"), "is_majority", "2 * count > voters", "2 * count >= voters"),
        (scene("paper_5_2_split_vote"),),
    ),
    Mutant(
        "pre_vote_raises_the_term",
        "a node that was cut off deposes a living leader when it comes back",
        Edit(
            raft("raft"),
            "Raft._on_pre_vote",
            "self._note_not_leading(node_id)\nself._contacts.call_back(node_id, message.address)",
            "self._note_not_leading(node_id)\n"
            "if message.term > self.term:\n"
            "    self._become_follower(message.term, '')",
        ),
        (safety("a_pre_vote_changes_nothing_and_a_rejection_carries_the_term"), scene("thesis_9_6_pre_vote")),
    ),
    Mutant(
        "pre_vote_while_a_leader_lives",
        "a member with a bad link stands again and again and deposes a living leader",
        Edit(
            raft("vote_rules"),
            "grants_pre_vote",
            "asked_term > own_term and up_to_date and (not votes_held)",
            "asked_term > own_term and up_to_date",
        ),
        (unit("components", "pre_vote_granting_rules"), scene("paper_6_removed_server")),
    ),
    Mutant(
        "votes_while_a_leader_lives",
        "a removed or restarted node deposes a living leader",
        Edit(raft("raft"), "Raft._on_vote", "if not message.transfer and self._holds_votes(self._clock()): ...", ""),
        (
            safety("votes_are_ignored_under_live_leader_except_for_transfer"),
            scene("thesis_4_2_3_stickiness"),
        ),
    ),
    Mutant(
        "anyone_is_listened_to",
        "a removed node that claims a later term deposes the leader",
        Edit(
            raft("raft"),
            "Raft._accepts_message",
            "isinstance(message, Append | PreVote | Vote) and self.has_no_leader",
            "True",
        ),
        (
            safety("non_members_are_ignored_while_leader_is_in_contact"),
            scene("paper_6_removed_server"),
        ),
    ),
    Mutant(
        "late_votes_count",
        "a candidate that was stopped leads on votes of long ago, with the others past it",
        Edit(
            raft("raft"),
            "Raft._drop_late_campaign",
            "if self._clock() >= self.election_deadline_s:\n    self._campaign.end()",
            "pass",
        ),
        (unit("liveness", "vote_buffered_during_pause_does_not_elect_candidate"),),
    ),
    Mutant(
        "anyone_starts_an_election",
        "a message of an earlier term, or of another node, ends a living leader's term",
        Edit(
            raft("raft"),
            "Raft._on_timeout_now",
            "message.term == self.term and node_id == self.leader_id and self.is_voter and self.log.log_complete",
            "self.is_voter and self.log.log_complete",
        ),
        (safety("only_current_leader_can_trigger_immediate_election"),),
    ),
    Mutant(
        "replaced_disk_votes",
        "a member that has forgotten what it acknowledged elects one who never had it",
        Edit(
            raft("vote_rules"), "may_vote", "log_complete or (founding and (not founded) and (last_index > 0))", "True"
        ),
        (scene("own_new_disk_does_not_vote"), unit("new_disk", "new_disk_voting_rules")),
    ),
    Mutant(
        "replaced_disk_stands",
        "a member that has forgotten entries becomes leader with what is left",
        Edit(raft("vote_rules"), "may_campaign", "log_complete or (not founded and last_index == 1)", "True"),
        (unit("new_disk", "a_new_disk_that_is_behind_does_not_campaign"), unit("new_disk", "new_disk_voting_rules")),
    ),
    Mutant(
        "replaced_disk_is_vouched_for_too_early",
        "a replaced disk votes before it holds all that its member acknowledged",
        Edit(
            raft("raft"),
            "Raft._on_append",
            "not self.log.log_complete and self._matches_leader_to(self.log.required_index(self.term))",
            "not self.log.log_complete",
        ),
        (unit("new_disk", "a_new_disk_votes_once_it_holds_an_entry_of_its_leaders_own_term"),),
    ),
    Mutant(
        "restored_disk_keeps_its_vote",
        "a disk that went back to an earlier state elects somebody who lacks what it had acknowledged",
        Edit(raft("raft"), "Raft._on_append", "self._record_lost_entries(message.acknowledged_before_loss)", "pass"),
        (unit("new_disk", "rolled_back_disk_does_not_vote_until_it_has_acknowledged_entries"),),
    ),
    Mutant(
        "restored_disk_is_vouched_for_too_early",
        "a disk that went back votes when it has some entry of the leader's term, and not all that it had acknowledged",
        Edit(
            raft("raft"),
            "Raft._on_append",
            "self._matches_leader_to(self.log.required_index(self.term))",
            "self._matches_leader_to(0)",
        ),
        (unit("new_disk", "rolled_back_disk_does_not_vote_until_it_has_acknowledged_entries"),),
    ),
    Mutant(
        "acknowledgements_of_a_forgotten_disk",
        "an entry is committed on the word of a disk that has forgotten it",
        Edit(
            raft("leader"),
            "Leadership.replied",
            "reply.accepted and reply.round > progress.loss_round",
            "reply.accepted",
        ),
        (safety("member_that_lost_entries_is_refilled_after_voting_is_suspended"),),
    ),
    Mutant(
        "earlier_terms_are_followed",
        "a deposed leader overwrites what its successor committed",
        Edit(raft("raft"), "Raft._from_leader", "if term < self.term: ...", ""),
        (
            safety("stale_term_append_is_rejected_with_current_term"),
            scene("paper_5_1_terms"),
        ),
    ),
    Mutant(
        "second_leader_of_a_term_is_followed",
        "two histories of one term, as copied data folders make them, are mixed",
        Edit(
            raft("raft"),
            "Raft._from_leader",
            "term == self.term and self.role is Role.LEADER",
            "term < 0 and self.role is Role.LEADER",
        ),
        (safety("second_leader_in_same_term_is_fatal"),),
    ),
    Mutant(
        "campaign_outlives_the_candidacy",
        "a node that follows again is made a leader, or stopped, by a vote that comes late",
        Edit(
            raft("raft"),
            "Raft._become_follower",
            "self._campaign.end()\nself.set_role(Role.FOLLOWER)",
            "self.set_role(Role.FOLLOWER)",
        ),
        (safety("votes_are_ignored_after_candidate_steps_down"),),
    ),
    Mutant(
        "learner_takes_over",
        "a member that does not vote becomes leader on an old request",
        Edit(
            raft("raft"),
            "Raft._on_timeout_now",
            "message.term == self.term and node_id == self.leader_id and self.is_voter and self.log.log_complete",
            "message.term == self.term and node_id == self.leader_id and self.log.log_complete",
        ),
        (safety("learner_ignores_leadership_transfer"),),
    ),
    Mutant(
        "pre_vote_outlives_the_silence",
        "a pre-vote that comes late deposes a leader that is heard again",
        Edit(
            raft("raft"),
            "Raft._from_leader",
            "self._note_leader(now_s)\nself._campaign.end()",
            "self._note_leader(now_s)",
        ),
        (safety("late_pre_vote_does_not_depose_leader"),),
    ),
    Mutant(
        "replaced_disk_does_not_learn_of_commits",
        "a replaced disk that a leader has reached goes on voting as if a cluster were being founded",
        Edit(raft("raft"), "Raft._on_append", "if message.commit > 1: ...", ""),
        (unit("new_disk", "new_disk_learns_of_commit_before_receiving_entries"),),
    ),
    Mutant(
        "successor_that_lost_entries",
        "leadership is handed to a member that lacks what it had acknowledged",
        Edit(
            raft("leader"),
            "Leadership.successors",
            "node_id in self._journal.configurations.voters and progress.connected and (progress.mode is "
            "Mode.PIPELINE) and progress.has_acknowledged_entries",
            "node_id in self._journal.configurations.voters and progress.connected and (progress.mode is "
            "Mode.PIPELINE)",
        ),
        (safety("transfer_targets_are_connected_voters_with_complete_logs"),),
    ),
    Mutant(
        "check_quorum_off",
        "a leader that is cut off goes on taking writes and serving clients for ever",
        Edit(
            raft("raft"),
            "Raft._check_quorum",
            "not leadership.in_contact(now_s)",
            "leadership.in_contact(now_s) is None",
        ),
        (
            scene("thesis_6_2_check_quorum"),
            safety("leader_without_quorum_steps_down_and_fails_pending_writes"),
        ),
    ),
    Mutant(
        "old_answers_are_fresh_contact",
        "a leader takes answers that waited in a socket for contact now",
        Edit(raft("leader"), "Leadership.replied", "max(progress.contact_s, sent_s)", "self._round_s"),
        (scene("thesis_6_2_check_quorum"),),
    ),
    Mutant(
        "learner_is_contact",
        "a leader whose voters are all gone stays in office on the word of a learner",
        Edit(
            raft("leader"),
            "Leadership.quorum_contact_s",
            "[now_s if node_id == self._self_id else self.progress[node_id].contact_s for node_id in "
            "self._journal.configurations.voters]",
            "[now_s if node_id == self._self_id else self.progress[node_id].contact_s for node_id in "
            "self._journal.configurations.peers]",
        ),
        (scene("paper_6_learner_does_not_count"),),
    ),
)
