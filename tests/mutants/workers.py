"""Bugs in worker processes."""

from mutants.edit import Edit
from mutants.mutant import Mutant


def _unit(name: str) -> tuple[str, ...]:
    return (f"tests/unit/server/workers/test_server_workers.py::test_{name}",)


def _processes(name: str) -> tuple[str, ...]:
    return (f"tests/integration/server/test_workers.py::test_{name}",)


_PROXIES, _SERVICE = "server/workers/proxies.py", "server/workers/service.py"
_WAITS = _unit("worker_read_waits_for_changes_in_flight")
_MAY_NOT = _unit("a_worker_serves_no_cached_read_while_its_node_may_not")

MUTANTS = (
    Mutant(
        "workers_hold_a_lease",
        "a worker returns a secret that was overwritten through another process",
        Edit(_PROXIES, "ConsensusProxy.current", "return False", "return True"),
        _WAITS,
    ),
    Mutant(
        "workers_remember_changed_records",
        "a worker returns the version of a secret that it read last",
        Edit(_PROXIES, "ConsensusProxy._applied", "self._recent.pop(key, None)", "pass"),
        _WAITS,
    ),
    Mutant(
        "workers_join_a_barrier_in_flight",
        "a read relies on a barrier that is older than the read",
        Edit(
            _PROXIES,
            "ConsensusProxy._send_barrier",
            "waiting, self._next_barrier = (self._next_barrier, [])\n"
            "error = None\n"
            "try:\n"
            "    await self._link.call('read_barrier', self._next_timeout_s)\n"
            "except HoldfastError as failure: ...",
            "waiting, error = (self._next_barrier, None)\n"
            "try:\n"
            "    await self._link.call('read_barrier', self._next_timeout_s)\n"
            "    self._next_barrier = []\n"
            "except HoldfastError as failure: ...",
        ),
        _unit("a_read_does_not_share_a_barrier_that_was_sent_before_it_arrived"),
    ),
    Mutant(
        "workers_of_a_follower_skip_the_barrier",
        "a worker of a node without a leader serves old data as current",
        Edit(
            _SERVICE,
            "WorkerService._read_barrier",
            "None if self._parts.consensus.current() else self._wait_until_current(timeout_s)",
            "None",
        ),
        _MAY_NOT,
    ),
    Mutant(
        "workers_serve_stale_reads_unasked",
        "a worker serves stale reads although its node has lost its quorum and must seal",
        Edit(
            "server/workers/worker_core.py",
            "WorkerCore.handle",
            "if request.consistency is Consistency.STALE: ...",
            "if False: ...",
        ),
        _MAY_NOT,
    ),
    Mutant(
        "workers_of_a_dr_secondary_serve",
        "a disaster recovery secondary returns secrets",
        Edit(_SERVICE, "WorkerService._synchronize", "self._parts.core.check_serving()", ""),
        _MAY_NOT,
    ),
    Mutant(
        "workers_miss_a_restore",
        "a worker returns data that a restore has removed",
        Edit("core/core.py", "Core.clear_caches", "self._on_clear()", ""),
        _unit("a_restore_empties_the_caches_of_the_workers"),
    ),
    Mutant(
        "workers_omit_preconditions",
        "a revoked token writes through a worker that has cached it",
        Edit("core/pipeline/remote.py", "RemoteCommitter._stable_at", "return None", "return 0"),
        _unit("write_conflicts_with_revocation_not_yet_seen_by_worker"),
    ),
    Mutant(
        "workers_ignore_object_locks",
        "workers starve a write that waits its turn in the main process",
        Edit(
            "core/pipeline/remote.py",
            "RemoteCommitter._send",
            "barrier = self.gate()",
            "barrier = self.gate(); proposal = proposal._replace(lock_key='')",
        ),
        _unit("a_worker_does_not_overtake_a_write_that_holds_the_lock_of_the_object"),
    ),
    Mutant(
        "workers_propose_late",
        "a write that waited for a paused main process is applied after its request id has expired",
        Edit(_SERVICE, "WorkerService._submit", "_remaining_s(deadline_s)", "30.0"),
        _unit("a_batch_that_waited_past_its_deadline_is_not_proposed"),
    ),
    Mutant(
        "workers_encryptions_are_not_counted",
        "the data key is used beyond its nonce limit",
        Edit(
            "core/pipeline/submission.py",
            "BatchReceiver._order",
            "barrier.count_encryptions(submission.encryptions)",
            "pass",
        ),
        _unit("a_worker_follows_a_key_rotation_and_its_encryptions_are_counted"),
    ),
    Mutant(
        "workers_serve_every_route",
        "a route that depends on the memory of the node runs in each worker separately",
        Edit("core/pipeline/allowlist.py", "is_listed", "operation in ROUTES.get(engine, {}).get(pattern, ())", "True"),
        _unit("a_route_that_is_not_listed_is_served_by_the_main_process"),
    ),
    Mutant(
        "workers_issue_leases",
        "a lease count quota is exceeded, because each worker counts separately",
        Edit(
            "core/pipeline/remote.py",
            "RemoteWritePath._run",
            "result.lease or result.act or result.follow_up or result.refusal or (effective is not admitted)",
            "result.act or result.follow_up or result.refusal or (effective is not admitted)",
        ),
        _unit("a_certificate_is_issued_by_a_worker_unless_it_has_a_lease"),
    ),
    Mutant(
        "workers_have_their_own_rate_limits",
        "a rate limit admits its rate once for each worker",
        Edit(_PROXIES, "RateLimiterProxy.take", "self._link.call('take_tokens', buckets)", "super().take(buckets)"),
        _unit("a_rate_limit_counts_each_request_once_for_the_whole_node"),
    ),
    Mutant(
        "workers_have_their_own_in_flight_limit",
        "a node admits its limit of requests once for each worker",
        Edit("core/fairness/tally.py", "Tally.total", "sum(self._cells)", "self._cells[self._own]"),
        _unit("the_limit_on_requests_in_flight_counts_all_processes"),
    ),
    Mutant(
        "workers_chain_is_not_recorded",
        "a worker's audit file can be deleted without a trace",
        Edit("core/audit/devices.py", "_Enabled._open_sink", "await main.start_chain(self.device.uuid, chain.id)", ""),
        _unit("a_worker_serves_nothing_until_the_node_has_recorded_its_chain"),
    ),
    Mutant(
        "workers_chain_length_is_not_checked",
        "the end of a worker's audit file can be removed without a trace",
        Edit("client/cli/commands/audit_chain.py", "Chains._note_worker_event", "data.get('lines')", "None"),
        _unit("a_missing_or_truncated_worker_chain_is_detected"),
    ),
    Mutant(
        "workers_keep_keys_when_sealed",
        "the worker that acknowledges sealing can still decrypt",
        Edit("server/workers/worker_core.py", "WorkerCore.seal", "self.main.drop_keys()", ""),
        _unit("a_sealed_worker_has_no_keys"),
    ),
    Mutant(
        "workers_outlive_the_seal_response",
        "sealing is acknowledged while a stuck worker has the keys",
        Edit(
            "server/workers/supervisor.py",
            "Supervisor.with_seal_wait.handle_and_wait",
            "request.path.endswith(_SEALING_PATHS)",
            "False",
        ),
        _processes("sealing_is_acknowledged_once_the_other_workers_are_gone_even_if_stuck"),
    ),
    Mutant(
        "workers_outlive_the_node",
        "a stopped worker keeps the keys and the port after its node was killed",
        Edit(
            "server/workers/__main__.py",
            "main",
            "ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)",
            "",
        ),
        _processes("a_paused_worker_does_not_outlive_a_killed_node"),
    ),
)
