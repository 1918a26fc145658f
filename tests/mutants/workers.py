"""Mistakes in worker processes."""

from mutants.mutant import Mutant


def _unit(name: str) -> tuple[str, ...]:
    return (f"tests/unit/server/workers/test_server_workers.py::test_{name}",)


def _processes(name: str) -> tuple[str, ...]:
    return (f"tests/integration/server/test_workers.py::test_{name}",)


_PROXIES, _SERVICE = "server/workers/proxies.py", "server/workers/service.py"
_WAITS = _unit("a_read_waits_for_changes_that_are_on_their_way_to_the_worker")
_MAY_NOT = _unit("a_worker_serves_no_cached_read_while_its_node_may_not")

MUTANTS = (
    Mutant(
        "workers_hold_a_lease",
        "a worker returns a secret that was overwritten through another process",
        _PROXIES,
        'the latest writes yet."""\n        return False',
        'the latest writes yet."""\n        return True',
        _WAITS,
    ),
    Mutant(
        "workers_remember_changed_records",
        "a worker returns the version of a secret that it read last",
        _PROXIES,
        "            self._recent.pop(key, None)\n",
        "            pass\n",
        _WAITS,
    ),
    Mutant(
        "workers_join_a_barrier_in_flight",
        "a read relies on a barrier that is older than the read",
        _PROXIES,
        """        waiting, self._next_barrier = self._next_barrier, []
        error = None
        try:
            await self._link.call("read_barrier", self._next_timeout_s)
""",
        """        waiting, error = self._next_barrier, None
        try:
            await self._link.call("read_barrier", self._next_timeout_s)
            self._next_barrier = []
""",
        _unit("a_read_does_not_share_a_barrier_that_was_sent_before_it_arrived"),
    ),
    Mutant(
        "workers_of_a_follower_skip_the_barrier",
        "a worker of a node without a leader serves old data as current",
        _SERVICE,
        "return None if self._parts.consensus.current() else self._wait_until_current(timeout_s)",
        "return None",
        _MAY_NOT,
    ),
    Mutant(
        "workers_serve_stale_reads_unasked",
        "a worker serves stale reads although its node has lost its quorum and must seal",
        "server/workers/worker_core.py",
        "        if request.consistency is Consistency.STALE:\n",
        "        if False:\n",
        _MAY_NOT,
    ),
    Mutant(
        "workers_of_a_dr_secondary_serve",
        "a disaster recovery secondary returns secrets",
        _SERVICE,
        "        self._parts.core.check_serving()\n",
        "",
        _MAY_NOT,
    ),
    Mutant(
        "workers_miss_a_restore",
        "a worker returns data that a restore has removed",
        "core/core.py",
        "        self._on_clear()\n",
        "",
        _unit("a_restore_empties_the_caches_of_the_workers"),
    ),
    Mutant(
        "workers_omit_preconditions",
        "a revoked token writes through a worker that has cached it",
        "core/pipeline/remote.py",
        "return None  # only the leader sees",
        "return 0  # only the leader sees",
        _unit("a_write_conflicts_with_a_revocation_that_the_worker_has_not_heard_of"),
    ),
    Mutant(
        "workers_ignore_object_locks",
        "workers starve a write that waits its turn in the main process",
        "core/pipeline/remote.py",
        "proposal.lock_key,",
        '"",',
        _unit("a_worker_does_not_overtake_a_write_that_holds_the_lock_of_the_object"),
    ),
    Mutant(
        "workers_propose_late",
        "a write that waited for a paused main process is applied after its request id has expired",
        _SERVICE,
        "submission, _remaining_s(deadline_s),",
        "submission, 30.0,",
        _unit("a_batch_that_waited_past_its_deadline_is_not_proposed"),
    ),
    Mutant(
        "workers_encryptions_are_not_counted",
        "the data key is used beyond its nonce limit",
        "core/pipeline/submission.py",
        "barrier.count_encryptions(submission.encryptions)",
        "pass",
        _unit("a_worker_follows_a_key_rotation_and_its_encryptions_are_counted"),
    ),
    Mutant(
        "workers_serve_every_route",
        "a route that depends on the memory of the node runs in each worker separately",
        "core/pipeline/allowlist.py",
        "return operation in ROUTES.get(engine, {}).get(pattern, ())",
        "return True",
        _unit("a_route_that_is_not_listed_is_served_by_the_main_process"),
    ),
    Mutant(
        "workers_issue_leases",
        "a lease count quota is exceeded, because each worker counts separately",
        "core/pipeline/remote.py",
        "if result.lease or result.act",
        "if result.act",
        _unit("a_certificate_is_issued_by_a_worker_unless_it_has_a_lease"),
    ),
    Mutant(
        "workers_have_their_own_rate_limits",
        "a rate limit admits its rate once for each worker",
        _PROXIES,
        'await self._link.call("take_tokens", buckets)',
        "await super().take(buckets)",
        _unit("a_rate_limit_counts_each_request_once_for_the_whole_node"),
    ),
    Mutant(
        "workers_have_their_own_in_flight_limit",
        "a node admits its limit of requests once for each worker",
        "gateways/common/usage.py",
        "return sum(self._cells)",
        "return self._cells[self._own]",
        _unit("the_limit_on_requests_in_flight_counts_all_processes"),
    ),
    Mutant(
        "workers_chain_is_not_recorded",
        "a worker's audit file can be deleted without a trace",
        "core/audit/devices.py",
        "            await main.start_chain(self.device.uuid, chain.id)\n",
        "",
        _unit("a_worker_serves_nothing_until_the_node_has_recorded_its_chain"),
    ),
    Mutant(
        "workers_chain_length_is_not_checked",
        "the end of a worker's audit file can be removed without a trace",
        "client/cli/audit_chain.py",
        'self.worker_chains[name] = data.get("lines")',
        "self.worker_chains[name] = None",
        _unit("a_missing_or_truncated_worker_chain_is_detected"),
    ),
    Mutant(
        "workers_keep_keys_when_sealed",
        "the worker that acknowledges sealing can still decrypt",
        "server/workers/worker_core.py",
        "        self.main.drop_keys()\n",
        "",
        _unit("a_sealed_worker_has_no_keys"),
    ),
    Mutant(
        "workers_outlive_the_seal_response",
        "sealing is acknowledged while a stuck worker has the keys",
        "server/workers/supervisor.py",
        "if request.path.endswith(_SEALING_PATHS):",
        "if False:",
        _processes("sealing_is_acknowledged_once_the_other_workers_are_gone_even_if_stuck"),
    ),
    Mutant(
        "workers_outlive_the_node",
        "a stopped worker keeps the keys and the port after its node was killed",
        "server/workers/__main__.py",
        "    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)\n",
        "",
        _processes("a_paused_worker_does_not_outlive_a_killed_node"),
    ),
)
