"""Bugs with nodes that return: an outdated node serves or stops the others, or a paused majority forms a cluster."""

from mutants.edit import Edit
from mutants.mutant import Mutant, raft, unit

_GUARD = "tests/unit/cluster/seal/test_seal_quorum_guard.py::test_"

NO_NEWER_MEMBERSHIP = Edit(raft("raft"), "Raft._compare_memberships", "self.outdated.compare(node_id, report)", "False")
NO_OUTDATED_LEADER = Edit(
    raft("raft"), "Raft._admits_membership", "self.outdated.ignores_leader(node_id, message.memberships)", "False"
)

MUTANTS = (
    Mutant(
        "outdated_node_is_not_told",
        "a node that is the only voter in an old image serves that image without end",
        NO_NEWER_MEMBERSHIP,
        (unit("outdated", "sole_voter_without_own_writes_catches_up"),),
    ),
    Mutant(
        "outdated_leader_is_followed",
        "a restored node sends its entries to the healthy nodes, which exit",
        NO_OUTDATED_LEADER,
        (unit("outdated", "members_ignore_a_leader_with_an_older_membership"),),
    ),
    Mutant(
        "outdated_node_forgets_at_restart",
        "after a restart in isolation, an outdated node serves its image again",
        Edit(
            raft("outdated"),
            "OutdatedGuard.__init__",
            "record = journal.outdated",
            "journal.record_outdated(record := None)",
        ),
        (unit("outdated", "outdated_node_does_not_lead_after_a_restart"),),
    ),
    Mutant(
        "recovery_during_a_pause_is_ignored",
        "nodes that wake after a recovery from quorum loss serve as a second cluster",
        Edit(
            "cluster/seal/quorum_guard.py",
            "QuorumGuard.check",
            "if now_s - contact.recovery_age_s > self._still_since_s: self._abandon()",
            "pass",
        ),
        (_GUARD + "recovery_during_a_pause_abandons_the_node_until_it_is_unsealed",),
    ),
    Mutant(
        "recovery_seals_a_working_majority",
        "one mistaken recovery behind a partition stops the cluster",
        Edit(
            "cluster/seal/quorum_guard.py",
            "QuorumGuard.check",
            "if now_s - contact.recovery_age_s > self._still_since_s: self._abandon()",
            "if contact.recovery_age_s < math.inf: self._abandon()",
        ),
        (_GUARD + "node_that_has_served_since_its_pause_ignores_a_recovery",),
    ),
)
