"""Omitted checks of the batched read path."""

from mutants.edit import Edit
from mutants.mutant import Mutant

_COMPARISON = "tests/property/gateways/test_batched_reads_equal_general.py"
_CHANGES = f"{_COMPARISON}::test_each_change"
_UNUSUAL = f"{_COMPARISON}::test_unusual_requests"
_UNIT = "tests/unit/gateways/test_gateways_batched_reads.py::test_"
_RACE = f"{_UNIT}a_change_while_records_are_fetched_is_noticed"
_QUOTA = f"{_UNIT}a_quota_counts_each_read_once"
_COUNTED = f"{_UNIT}a_read_that_a_worker_or_another_node_has_counted_is_not_counted_again"

_CHECKS = {
    ("core/reads/batch.py", "BatchReader._check"): [
        (
            "token_expiry",
            "self._find_grant(request, now, known)",
            "self._find_grant(request, LONG_AGO, known)",
            _CHANGES,
        ),
        ("unknown_parameters", "if resolved.ignored: continue", "if False: continue", _UNUSUAL),
    ],
    ("core/reads/batch.py", "BatchReader._find_grant"): [
        (
            "who_repeats_a_read",
            "(request.token, request.remote_address, request.namespace, request.needs, request.path)",
            "(request.token, request.namespace, request.needs, request.path)",
            "tests/unit/core/reads/test_core_concurrent_reads.py::test_a_read_gets_no_access_from_another_read_in_its_batch",
        ),
        (
            "wrapping",
            "request.operation is not _READ or request.wrap_ttl_s or request.request_id is not None",
            "request.operation is not _READ or False or request.request_id is not None",
            f"{_UNIT}a_response_is_wrapped_on_request",
        ),
        (
            "request_ids",
            "request.operation is not _READ or request.wrap_ttl_s or request.request_id is not None",
            "request.operation is not _READ or request.wrap_ttl_s or False",
            _UNUSUAL,
        ),
        (
            "forwarding",
            "request.forwarded_by or request.prepared is not None",
            "False or request.prepared is not None",
            _COUNTED,
        ),
    ],
    ("core/reads/batch.py", "BatchReader._fetch"): [
        ("a_racing_write", "view.is_unchanged", "True", _RACE),
        ("a_racing_revocation", "self._is_still_allowed(read, now)", "True", _RACE),
    ],
    ("core/reads/batch.py", "BatchReader._count"): [
        ("rate_limits", "read.route.has_rate_limits", "False", _QUOTA),
    ],
    ("core/reads/batch.py", "BatchReader._respond"): [
        ("the_audit_log", "context.hasher is not None", "False", _CHANGES),
        (
            "client_counts",
            "self.decisions.on_authorized(session.token, decided_at)",
            "pass",
            f"{_UNIT}the_client_is_counted",
        ),
    ],
    ("core/reads/read_path.py", "ReadPath.serve_batch"): [
        (
            "the_read_barrier",
            "self._needs_barrier(requests.values())",
            "False",
            f"{_UNIT}a_follower_sees_a_revocation_that_arrives_with_the_read_barrier",
        ),
    ],
    ("core/reads/read_path.py", "ReadPath._serve_here"): [
        ("a_workers_count", "kind is CallKind.CLIENT", "True", _COUNTED),
    ],
    ("core/reads/read_path.py", "ReadPath._release"): [
        (
            "audit_failures",
            "{**outcomes, **failures}",
            "dict(outcomes)",
            f"{_UNIT}an_audit_failure_withholds_the_secret",
        ),
    ],
    ("core/core.py", "Core.read_batch"): [
        (
            "the_replication_role",
            "try: self.check_serving()\nexcept HoldfastError: return {}",
            "try: pass\nexcept HoldfastError: return {}",
            f"{_UNIT}a_cluster_that_stops_serving_serves_no_batch",
        ),
    ],
    ("core/reads/decision_cache.py", "DecisionCache.put"): [
        ("the_clients_host", "(key, _host(request))", "key", _CHANGES),
    ],
    ("core/pipeline/admission.py", "Admission._cache_for_batches"): [
        (
            "staged_network_rules",
            "target.call.network_rule_counted or self.network.open_until",
            "False or self.network.open_until",
            _CHANGES,
        ),
        (
            "a_siblings_network_rule",
            "await self.network.has_rules_within(target, admitted.route.mount_path)",
            "False",
            _CHANGES,
        ),
    ],
    ("engines/kv/batch_reads.py", "_find_version"): [
        (
            "resource_policies",
            "secret is None or not secret.id or secret.guarded or secret.deleted is not None",
            "secret is None or not secret.id or False or secret.deleted is not None",
            _CHANGES,
        ),
        ("deleted_secrets", "secret.deleted is not None", "False", _CHANGES),
        ("deleted_versions", "version.readable(now)", "True", _CHANGES),
        ("disabled_versions", "version.attributes.disabled", "False", _CHANGES),
        (
            "transit_keys",
            "version is None or version.key or version.attributes.disabled or not version.readable(now)",
            "version is None or False or version.attributes.disabled or not version.readable(now)",
            _CHANGES,
        ),
        ("stages", "select_version(dict(read.data), secret) != number", "False", _CHANGES),
    ],
    ("engines/kv/batch_reads.py", "_read_plain"): [
        (
            "the_stored_form",
            "stored is None or one.cached.secret.versions[one.number].form or not is_plain_json(stored)",
            "stored is None or False or not is_plain_json(stored)",
            _CHANGES,
        ),
    ],
    ("engines/kv/batch_reads.py", "_read_detailed"): [
        (
            "access_dates",
            "one.index not in unrecorded",
            "True",
            "tests/unit/core/reads/test_core_concurrent_reads.py::test_a_batched_read_that_writes_is_committed",
        ),
    ],
    ("gateways/batched_reads.py", "BatchedReads.offer"): [
        ("the_size_limit", "len(body) > rules.body_bytes_max", "False", f"{_UNIT}the_listener_limits_the_request_size"),
        (
            "its_own_limit",
            "self._in_flight >= IN_FLIGHT_MAX",
            "False",
            f"{_UNIT}batches_are_limited_and_excess_reads_take_the_general_path",
        ),
    ],
    ("gateways/batched_reads.py", "BatchedReads._parse"): [
        (
            "cors",
            "settings.allowed_origins and b'origin' in dict(scope['headers'])",
            "False and b'origin' in dict(scope['headers'])",
            _CHANGES,
        ),
        ("proxies", "rules.forwarded_for is not None", "False", _CHANGES),
        ("audited_headers", "select_audited_headers(scope['headers'], settings.audited_headers)", "()", _CHANGES),
    ],
    ("gateways/vault/reads.py", "_parse"): [
        ("the_query", "scope['query_string']", "False", _UNUSUAL),
        ("redirects", "'stay' in headers", "False", _UNUSUAL),
    ],
    ("server/workers/worker_core.py", "WorkerCore.read_batch"): [
        (
            "a_paused_node",
            "try: await self.main.synchronize()\nexcept HoldfastError: return {}",
            "try: pass\nexcept HoldfastError: return {}",
            "tests/unit/server/workers/test_server_workers.py::test_a_batch_waits_for_the_main_process",
        ),
    ],
}
"""By file and function: what the batch then ignores, the code and its replacement, and the test that notices."""

MUTANTS = tuple(
    Mutant(
        f"batches_ignore_{name}", f"a batched read ignores {name.replace('_', ' ')}", Edit(*place, old, new), (test,)
    )
    for place, checks in _CHECKS.items()
    for name, old, new, test in checks
)
