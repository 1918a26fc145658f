# Performance targets, at the default size of each part. A report lists those whose workload, server and baseline were in the run.
# A section of `holdfast-bench publish` judges each of them; a project test checks that.
#
# figure: cpu_us (server CPU time per operation), p50_ms, p95_ms, p99_ms, max_ms, per_second, secrets_per_cpu_s, seconds
#   (the duration of a round), cluster_loop_share (the busiest main loop's share of all CPU time), failed, elections,
#   workers_ratio (CPU time per operation with workers, divided by that without).
#   For Python calls outside Raft (workload: calls): uncached read, repeated read, repeated gRPC read, write, login, renewal.
#   For a whole run (workload: all): failed, elections, anonymous_mib (memory without mapped files).
#   For `holdfast-bench scale` (workload: scale): secrets, or first get, get, put or list (p95 relative to 10,000 secrets).
#   For idle nodes in `holdfast-bench run` (workload: rest): busiest_ms, the busiest node's CPU milliseconds per second.
# server: the server to judge, by default the first.
# at_most, at_least: a number.
# beside: alternatively, the maximum ratio to another server in the same run, or the minimum for a throughput. The first
#   listed server that was measured, with at most one failure per 100 operations, is the baseline; the output names it.
#   In holdfast@LAST_RELEASE, the last release's version is substituted.
# beside_workload: the limit applies to the ratio to another workload.
# headline: the tables that open RESULTS.md have this target.
# suite: fleet restricts the target to `holdfast-bench fleet`.

- {headline: true, name: "CPU time of the fleet mix, saturated", workload: get-fleet, figure: cpu_us, beside: {vault: 0.28}}
- {headline: true, name: CPU time of the fleet mix at 100 requests a second, workload: get-fleet-100, figure: cpu_us, beside: {vault: 0.5}}
- {name: Python calls outside Raft for an uncached read, workload: calls, figure: uncached read, at_most: 150}
- {headline: true, name: "repeated gRPC reads a second, on all nodes", workload: get-crowd-everywhere, figure: per_second, at_least: 10000}
- {headline: true, name: "p95 of those reads, ms", workload: get-crowd-everywhere, figure: p95_ms, at_most: 50}
- {headline: true, name: CPU time of a read through the AWS API, workload: aws-get, figure: cpu_us, beside: {vault: 0.33}}
- {headline: true, name: CPU time of a JWT login, workload: login-jwt, figure: cpu_us, beside: {vault: 0.45}}
- {headline: true, name: CPU time of a token renewal, workload: renew, figure: cpu_us, beside: {vault: 0.45}}
- {headline: true, name: CPU time of a write, workload: put, figure: cpu_us, beside: {vault: 0.45, vault-http: 0.45}}
- {headline: true, name: CPU time of 200 writes a second, workload: put-200, figure: cpu_us, beside: {vault: 0.7}}
- {headline: true, name: CPU time of three nodes at rest, workload: idle, figure: cpu_us, beside: {vault: 0.6}}
- {headline: true, name: CPU time of the command `holdfast kv get`, workload: kv-get, figure: cpu_us, beside: {vault: 1}}
- {headline: true, name: CPU time of the command `holdfast-vault kv get`, workload: kv-get-vault, figure: cpu_us, beside: {vault: 1}}
- {name: CPU time of a Kubernetes login, workload: login-kubernetes, figure: cpu_us, beside: {vault: 0.65}}

# Beside the last release, with the whole fleet: the part `release`.
- {suite: fleet, name: growth of the fleet mix's CPU time, workload: get-fleet, figure: cpu_us, beside: {holdfast@LAST_RELEASE: 1.05}}
- {suite: fleet, name: growth of a write's CPU time, workload: put, figure: cpu_us, beside: {holdfast@LAST_RELEASE: 1.03}}
- {suite: fleet, name: CPU time of a read on a new TLS connection, workload: get-new-tls, figure: cpu_us, beside: {holdfast@LAST_RELEASE: 1}}
- {suite: fleet, name: memory of all nodes, workload: all, figure: anonymous_mib, beside: {holdfast@LAST_RELEASE: 1.03}}
- {suite: fleet, name: throughput of one sequential writer at the leader, workload: writers-1, figure: per_second, beside: {holdfast@LAST_RELEASE: 0.95}}
- {suite: fleet, name: throughput of four sequential writers at the leader, workload: writers-4, figure: per_second, beside: {holdfast@LAST_RELEASE: 0.95}}
- {suite: fleet, name: throughput of ten sequential writers at the leader, workload: writers-10, figure: per_second, beside: {holdfast@LAST_RELEASE: 0.95}}
- {suite: fleet, name: throughput of one sequential writer at a follower, workload: writers-1-follower, figure: per_second, beside: {holdfast@LAST_RELEASE: 0.95}}
- {suite: fleet, name: throughput of four sequential writers at a follower, workload: writers-4-follower, figure: per_second, beside: {holdfast@LAST_RELEASE: 0.95}}
- {suite: fleet, name: throughput of ten sequential writers at a follower, workload: writers-10-follower, figure: per_second, beside: {holdfast@LAST_RELEASE: 0.95}}

# Stability.
- {name: duration of the cold start, workload: cold-start, figure: seconds, beside: {vault: 0.4}}
- {name: failed requests in the cold start, workload: cold-start, figure: failed, at_most: 0}
- {name: elections in the cold start, workload: cold-start, figure: elections, at_most: 0}
- {suite: fleet, name: elections during this run, workload: all, figure: elections, at_most: 0}
- {name: failed requests during this run, workload: all, figure: failed, at_most: 0}

# With worker processes, and clients on all nodes.
- {server: holdfast+workers, name: "the leader's main loop, share of a login", workload: login-jwt-everywhere, figure: cluster_loop_share, at_most: 0.15}
- {server: holdfast+workers, name: "the leader's main loop, share of a renewal", workload: renew-everywhere, figure: cluster_loop_share, at_most: 0.15}
- {server: holdfast+workers, name: "the leader's main loop, share of a write", workload: put-everywhere, figure: cluster_loop_share, at_most: 0.15}
- {server: holdfast+workers, name: elections with workers, workload: all, figure: elections, at_most: 0}
- {server: holdfast+workers, name: failed requests with workers, workload: all, figure: failed, at_most: 0}

# Other requests.
- {name: CPU time of a cached read, workload: get, figure: cpu_us, beside: {vault: 0.18, vault-http: 0.18}}
- {name: CPU time of a read through the Azure API, workload: azure-get, figure: cpu_us, beside: {vault: 0.33}}
- {name: CPU time of a list, workload: list, figure: cpu_us, beside: {vault: 0.5}}
- {name: CPU time of certificate issuance, workload: pki-issue, figure: cpu_us, beside: {vault: 0.8}}
- {name: CPU time of a certificate revocation, workload: pki-revoke, figure: cpu_us, beside: {vault: 1}}
- {headline: true, name: CPU time of an OCSP response, workload: pki-ocsp, figure: cpu_us, beside: {vault: 1}}
- {name: CPU time of an SSH certificate, workload: ssh-sign, figure: cpu_us, beside: {vault: 1}}
- {name: CPU time of encrypting a large value, workload: encrypt-large, figure: cpu_us, beside: {vault: 1}}
- {name: CPU time of encrypting with many key versions, workload: encrypt-versions, figure: cpu_us, beside: {vault: 1}}
- {name: CPU time of a read from a binary plugin, workload: plugin-get, figure: cpu_us, beside: {vault: 2}}
- {name: CPU time of a write to a binary plugin, workload: plugin-put, figure: cpu_us, beside: {vault: 2}}
- {name: CPU time of a lease from a binary plugin, workload: plugin-lease, figure: cpu_us, beside: {vault: 2}}
- {name: time to save a snapshot, workload: snapshot, figure: p50_ms, beside: {vault: 1.5}}

# Latency and throughput, which depend on the machine.
- {name: a read within 50 ms, workload: get, figure: p95_ms, at_most: 50}
- {suite: fleet, name: "p95 of a cached read, ms", workload: get, figure: p95_ms, at_most: 10}
- {headline: true, name: "p95 of 200 writes a second, ms", workload: put-200, figure: p95_ms, at_most: 50}
- {name: p95 of writes, workload: put, figure: p95_ms, beside: {vault: 1.0, vault-http: 1.0}}
- {headline: true, name: reads per second on the leader alone, workload: get-crowd, figure: per_second, at_least: 10000}
- {headline: true, name: those reads within 50 ms, workload: get-crowd, figure: p95_ms, at_most: 50}
- {name: reads per second through the Python client, workload: sdk-get, figure: per_second, at_least: 10000}
- {name: reads per second with auth= beside a token, workload: sdk-get-auth, figure: per_second, beside_workload: sdk-get, at_least: 0.95}
- {name: a cached secret within 20 µs, workload: sdk-cached-get, figure: p99_ms, at_most: 0.020}
- {name: a change seen by 1000 watchers within 200 ms, workload: watch, figure: max_ms, at_most: 200}

# Large stores.
- {name: secrets held, workload: scale, figure: secrets, at_least: 100000}
- {name: p95 of first gets with many secrets, workload: scale, figure: first get, at_most: 1.5}
- {name: p95 of gets with many secrets, workload: scale, figure: get, at_most: 1.5}
- {name: p95 of writes with many secrets, workload: scale, figure: put, at_most: 1.5}
- {name: p95 of lists with many secrets, workload: scale, figure: list, at_most: 1.5}
