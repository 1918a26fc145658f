# Performance targets. `holdfast-bench run --targets` and `holdfast-bench results` report whether each is met.
#
# figure: cpu_us (server CPU time per operation), p50_ms, p95_ms, p99_ms, max_ms, per_second, secrets_per_cpu_s. For
#   `holdfast-bench scale` (workload: scale): secrets, or first get, get, put or list (p95 relative to 10,000 secrets).
#   For idle nodes (workload: rest): busiest_ms, the CPU milliseconds per second of the busiest node.
#   For a whole fleet run (workload: all): failed (requests), elections, anonymous_mib (memory without mapped files).
# at_most, at_least: a number.
# beside: alternatively, the maximum ratio to another server in the same run. The first listed server that was
#   measured, with at most one failure per 100 operations, is the baseline; the output names it.
# beside_workload: the limit applies to the ratio to another workload.
# suite: fleet for the targets that `holdfast-bench fleet` reports instead.

# As a Vault cluster is described: p95 of 10 to 50 ms, 10,000 requests a second, cached secrets within 10 ms.
- {name: a read within 50 ms, workload: get, figure: p95_ms, at_most: 50}
- {name: a write within 50 ms, workload: put, figure: p95_ms, at_most: 50}
- {name: reads per second, workload: get-crowd, figure: per_second, at_least: 10000}
- {name: those reads within 50 ms, workload: get-crowd, figure: p95_ms, at_most: 50}
- {name: reads per second through the Python client, workload: sdk-get, figure: per_second, at_least: 10000}
- {name: a cached secret within 10 ms, workload: sdk-cached-get, figure: p99_ms, at_most: 10}
- {name: secrets held, workload: scale, figure: secrets, at_least: 100000}

# Relative to Vault or OpenBao. 4d218e3 was calibrated against OpenBao, and is the baseline if neither is available.
- name: CPU time of a read
  workload: get
  figure: cpu_us
  beside: {vault: 0.25, vault-http: 0.25, holdfast@4d218e3: 0.093}
- name: CPU time of a write
  workload: put
  figure: cpu_us
  beside: {vault: 0.35, vault-http: 0.35, holdfast@4d218e3: 0.102}
- name: CPU time of a machine's login
  workload: login
  figure: cpu_us
  beside: {vault: 1.0, vault-http: 1.0}
- name: p95 of writes
  workload: put
  figure: p95_ms
  beside: {vault: 1.0, vault-http: 1.0}

- {name: "CPU time of an idle leader in a second", workload: rest, figure: busiest_ms, at_most: 10}
- {name: a cached secret within 20 µs, workload: sdk-cached-get, figure: p99_ms, at_most: 0.020}
- {name: a change seen by 1000 watchers within 200 ms, workload: watch, figure: max_ms, at_most: 200}

- {name: p95 of first gets with many secrets, workload: scale, figure: first get, at_most: 1.5}
- {name: p95 of gets with many secrets, workload: scale, figure: get, at_most: 1.5}
- {name: p95 of writes with many secrets, workload: scale, figure: put, at_most: 1.5}
- {name: p95 of lists with many secrets, workload: scale, figure: list, at_most: 1.5}

# The fleet at its default size, with one process per node.
- {suite: fleet, name: CPU time of a fleet read, workload: get-fleet, figure: cpu_us, beside: {vault: 0.25}}
- {suite: fleet, name: CPU time of a cached read, workload: get, figure: cpu_us, beside: {vault: 0.18}}
- {suite: fleet, name: CPU time of a write, workload: put, figure: cpu_us, beside: {vault: 0.33}}
- {suite: fleet, name: CPU time of a read through the AWS API, workload: aws-get, figure: cpu_us, beside: {vault: 0.33}}
- {suite: fleet, name: CPU time of a read through the Azure API, workload: azure-get, figure: cpu_us, beside: {vault: 0.33}}
- {suite: fleet, name: CPU time of a JWT login, workload: login-jwt, figure: cpu_us, beside: {vault: 0.5}}
- {suite: fleet, name: CPU time of a token renewal, workload: renew, figure: cpu_us, beside: {vault: 0.5}}
- {suite: fleet, name: CPU time of a list, workload: list, figure: cpu_us, beside: {vault: 0.5}}
- {suite: fleet, name: CPU time of certificate issuance, workload: pki-issue, figure: cpu_us, beside: {vault: 0.8}}
- {suite: fleet, name: time to save a snapshot, workload: snapshot, figure: p50_ms, beside: {vault: 1.5}}
- {suite: fleet, name: memory, workload: all, figure: anonymous_mib, beside: {vault: 1.5}}
- suite: fleet
  name: CPU time of a read with ten times the tokens
  workload: get-all-tokens
  figure: cpu_us
  at_most: 1.5
  beside_workload: get-few-tokens
- {suite: fleet, name: elections during this run, workload: all, figure: elections, at_most: 0}
- {suite: fleet, name: failed requests during this run, workload: all, figure: failed, at_most: 0}
