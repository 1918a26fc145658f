"""Health check bugs: autopilot removes or promotes the wrong member, or divergence is missed or misattributed."""

from mutants.edit import Edit
from mutants.mutant import Mutant, raft, unit

_DIVERGENCE = "tests/simulation/test_raft_divergence_simulation.py::test_"


def _pilot(name: str) -> str:
    return unit("autopilot", name)


MUTANTS = (
    Mutant(
        "cleanup_without_leave",
        "members are removed in a cluster whose operators never asked for it",
        Edit(raft("autopilot"), "Autopilot.to_remove", "if not config.cleanup_dead_servers: ...", ""),
        (_pilot("dead_server_cleanup_is_opt_in"),),
    ),
    Mutant(
        "cleanup_below_min_quorum",
        "one member after another goes in an outage, until the cluster is too small to bear the next",
        Edit(
            raft("autopilot"),
            "Autopilot._is_safe_to_remove",
            "enough and (not views[node_id].voter or len(left) >= config.min_quorum)",
            "enough",
        ),
        (_pilot("cleanup_preserves_min_quorum_and_healthy_majority"),),
    ),
    Mutant(
        "cleanup_without_a_healthy_quorum",
        "a member is removed whose vote the next election needs",
        Edit(
            raft("autopilot"),
            "Autopilot._is_safe_to_remove",
            "enough and (not views[node_id].voter or len(left) >= config.min_quorum)",
            "not views[node_id].voter or len(left) >= config.min_quorum",
        ),
        (_pilot("cleanup_preserves_min_quorum_and_healthy_majority"),),
    ),
    Mutant(
        "a_predecessors_time_makes_dead",
        "a new leader removes members before it can have heard them",
        Edit(raft("autopilot"), "Autopilot.to_remove", "max(view.contact_s, self._began_s)", "view.contact_s"),
        (_pilot("new_leader_restarts_health_timers"),),
    ),
    Mutant(
        "dead_at_once",
        "a member that is restarted is removed",
        Edit(
            raft("autopilot"),
            "Autopilot.to_remove",
            "now_s - heard_s >= config.dead_server_last_contact_threshold_s",
            "now_s - heard_s >= 0",
        ),
        (_pilot("dead_server_cleanup_removes_oldest_first_after_threshold"),),
    ),
    Mutant(
        "a_lapse_is_forgiven",
        "a learner that comes and goes gets a vote, and elections depend on it",
        Edit(
            raft("autopilot"),
            "Autopilot.observe",
            "self._health.get(node_id, (not healthy, 0.0))[0] != healthy",
            "node_id not in self._health",
        ),
        (_pilot("a_learner_may_vote_when_it_has_been_healthy_for_the_stabilization_time"),),
    ),
    Mutant(
        "promoted_before_it_is_stable",
        "a learner votes the moment it has caught up",
        Edit(
            raft("autopilot"),
            "Autopilot.may_vote",
            "self.stable_s(node_id, now_s) >= needed_s",
            "self.stable_s(node_id, now_s) >= 0",
        ),
        (_pilot("a_learner_may_vote_when_it_has_been_healthy_for_the_stabilization_time"),),
    ),
    Mutant(
        "alarm_is_silent",
        "a replica with wrong records serves them",
        Edit(raft("divergence"), "check", "own != agreed.digest", "own != own"),
        (_DIVERGENCE + "replica_that_applies_differently_detects_divergence_from_majority",),
    ),
    Mutant(
        "the_leaders_word_is_enough",
        "a leader whose state is wrong stops everybody else",
        Edit(raft("divergence"), "_Sample.majority", "len(voters) // 2 + 1", "1"),
        (
            _DIVERGENCE + "without_agreeing_majority_only_provably_wrong_replica_stops",
            _DIVERGENCE + "replica_that_applies_differently_detects_divergence_from_majority",
        ),
    ),
    Mutant(
        "the_leader_is_not_compared",
        "a leader with wrong records goes on serving them",
        Edit(
            raft("divergence"),
            "Comparison._judge",
            "check(StateMark(sample.index, digest), sample.digests[self._self_id])",
            "",
        ),
        (_DIVERGENCE + "replica_that_applies_differently_detects_divergence_from_majority",),
    ),
    Mutant(
        "followers_do_not_compare",
        "a follower with wrong records goes on serving them",
        Edit(raft("divergence"), "FollowerComparison.compare", "check(self._agreed, own.digest)", ""),
        (_DIVERGENCE + "replica_that_applies_differently_detects_divergence_from_majority",),
    ),
    Mutant(
        "the_condemned_come_back",
        "a node whose records are wrong votes and serves again as soon as it is restarted",
        Edit(raft("raft"), "_CondemnOnCorruption.__exit__", "self._journal.mark_corrupt()", "pass"),
        (
            unit("divergence", "diverged_node_does_not_restart_with_same_data"),
            _DIVERGENCE + "replica_that_applies_differently_detects_divergence_from_majority",
        ),
    ),
    Mutant(
        "condemned_until_the_power_goes",
        "the mark that a node's records are wrong is lost with the power, and it serves them again",
        Edit(raft("journal"), "Journal.mark_corrupt", "self._store.sync()", ""),
        (unit("divergence", "diverged_node_does_not_restart_with_same_data"),),
    ),
    Mutant(
        "scrub_finds_nothing",
        "a record that was altered on the disk is found by whoever needs it",
        Edit(raft("scrub"), "verify", "found.encoded() != kept", "not kept"),
        (_DIVERGENCE + "scrub_detects_record_altered_on_disk",),
    ),
    Mutant(
        "what_a_record_replaces_still_counts",
        "replicas that hold the same are taken for different, and one stops",
        Edit(raft("state_digest"), "ContentHash.replace", "self._sum -= record_hash(key, before)", "self._sum -= 0"),
        (
            _DIVERGENCE + "without_agreeing_majority_only_provably_wrong_replica_stops",
            "tests/property/cluster/raft/test_raft_state_digest_properties.py::test_incremental_digest_equals_recomputed",
        ),
    ),
)
