"""Bugs in contact without a leader: a cluster that seals needlessly, or a node that keeps or uses its keys wrongly."""

from mutants.edit import Edit
from mutants.mutant import Mutant, raft, unit

_CONTACT = raft("majority_contact")
_PARTITIONS = "tests/simulation/test_raft_contact_simulation.py::test_"
_STALLS = "tests/simulation/test_stall_simulation.py::test_"
_STALE_READS = _STALLS + "stale_reads_stop_after_grace_period_without_leader"
_REMOVAL = unit("majority_contact", "removal_of_either_node_ends_responses_before_it_is_durable")

MUTANTS = (
    Mutant(
        "majority_contact_needs_a_leader",
        "a stall of shared storage seals every node",
        Edit(raft("raft"), "Raft.contact", "min(leader_age_s, self.majority.age_s(self._clock()))", "leader_age_s"),
        (_PARTITIONS + "contact_is_not_relayed", _STALLS + "single_node_recovers_from_disk_stall"),
    ),
    Mutant(
        "majority_contact_dates_from_the_latest_challenge",
        "a delayed response keeps an isolated node unsealed",
        Edit(_CONTACT, "MajorityContact.receive", "self._sent_s[message.question]", "max(self._sent_s.values())"),
        (unit("majority_contact", "contact_dates_from_sending_the_challenge"),),
    ),
    Mutant(
        "majority_contact_needs_only_one_voter",
        "a minority keeps its keys",
        Edit(
            _CONTACT,
            "MajorityContact._confirmed_s",
            "reached_by_majority([sent_s.get(voter, -math.inf) for voter in report.voters])",
            "max([sent_s.get(voter, -math.inf) for voter in report.voters])",
        ),
        (_PARTITIONS + "contact_is_not_relayed",),
    ),
    Mutant(
        "majority_contact_counts_non_voters",
        "a voter and two non-voters keep their keys",
        Edit(
            _CONTACT,
            "MajorityContact._report_to",
            "LogReport(last_term=journal.last.term, last_index=journal.last.index,"
            " voters=journal.configurations.voters)",
            "LogReport(last_term=journal.last.term, last_index=journal.last.index, voters=members)",
        ),
        (_PARTITIONS + "non_voters_get_contact_and_give_none",),
    ),
    Mutant(
        "majority_contact_trusts_an_outdated_membership",
        "nodes that were removed together keep each other unsealed",
        Edit(_CONTACT, "MajorityContact._confirmed_s", "response.report.position <= report.position", "True"),
        (_PARTITIONS + "nodes_that_were_removed_together_seal",),
    ),
    Mutant(
        "majority_contact_is_given_to_a_removed_node",
        "a node that missed its removal keeps its keys",
        Edit(_CONTACT, "MajorityContact._report_to", "challenger not in members", "False"),
        (_REMOVAL,),
    ),
    Mutant(
        "majority_contact_is_given_by_a_removed_node",
        "a removed node answers for the cluster",
        Edit(_CONTACT, "MajorityContact._report_to", "self._self_id not in members", "False"),
        (_REMOVAL,),
    ),
    Mutant(
        "majority_contact_is_given_by_a_replaced_disk",
        "a disk that forgot a removal confirms the earlier membership",
        Edit(_CONTACT, "MajorityContact._report_to", "not journal.log_complete", "False"),
        (unit("majority_contact", "disk_that_lost_entries_gives_no_contact"),),
    ),
    Mutant(
        "majority_contact_crosses_histories",
        "a rebuilt cluster keeps a node of the earlier one unsealed",
        Edit(raft("history_guard"), "HistoryGuard.shares_history", "self._journal.history.id == peer.id", "True"),
        (unit("majority_contact", "other_history_neither_gives_nor_gets_contact"),),
    ),
    Mutant(
        "majority_contact_permits_stale_reads",
        "a node that is cut off from the leader accepts a revoked token indefinitely",
        Edit(
            "cluster/seal/quorum_guard.py",
            "QuorumGuard.check",
            "watch.armed and contact.leader_age_s > self._grace_s",
            "watch.armed and age_s > self._grace_s",
        ),
        (_PARTITIONS + "follower_cut_off_from_only_the_leader_keeps_its_keys_and_serves_nothing",),
    ),
    Mutant(
        "majority_contact_permits_reads_in_workers",
        "the workers of a node without a leader serve stale reads indefinitely",
        Edit(
            "core/core.py",
            "Core.check_serving",
            "self._check_role()\nself._guards.check_leader()",
            "self._check_role()",
        ),
        (_STALE_READS,),
    ),
    Mutant(
        "majority_contact_releases_a_late_read",
        "a stale read that waited for its audit entry is answered after the grace period",
        Edit("core/reads/read_path.py", "ReadPath._release", "self.intake.check_leader()", "pass"),
        (_STALLS + "stale_read_whose_audit_outlasts_grace_period_is_withheld",),
    ),
)
