"""Known bugs that the self-checks inject into nodes, and the checkers that must detect each.

A node with a bug runs from a patched copy of the source (`patched_source.py`); the product contains none of these bugs.
Every checker that a scenario relies on should appear in this table at least once.
"""

import os
from collections.abc import Callable
from dataclasses import dataclass

from holdfast.chaos import patched_source
from holdfast.chaos.patched_source import Patch
from holdfast.chaos.world import World


@dataclass(frozen=True)
class KnownBug:
    """An injectable bug.

    breaks: a description of the incorrect behaviour.
    caught_by: the names of the checkers that must each report a violation.
    shown_by: the faults and requests that expose the bug.
    patches: the source changes that introduce the bug.
    """

    breaks: str
    caught_by: tuple[str, ...]
    shown_by: str
    patches: tuple[Patch, ...]


def _before_each_request(code: str) -> Patch:
    """Return a patch that runs `code` before every request. The code can use `request` and the node's parts."""
    old = "    handle = base.workers.with_seal_wait(core.handle)\n"
    lines = "".join(f"        {line}\n" for line in code.strip().splitlines())
    return Patch(
        "server/assembly/requests.py",
        old,
        f"""    async def patched(request):
{lines}        return await core.handle(request)

    async def decline_all(requests, decline):  # a batched read would bypass `patched`
        return {{}}

    core.read_batch = decline_all
    handle = base.workers.with_seal_wait(patched)
""",
    )


def _lease_clock(late_s: int) -> Patch:
    """Return a patch that sets the clock of the expiration manager back by `late_s` seconds."""
    old = "        self._consensus = consensus\n        self._barrier = barrier\n        self._revoker = "
    new = f"""        from dataclasses import replace
        right = runtime.wall_clock
        runtime = replace(runtime, wall_clock=lambda: right() - {late_s})
"""
    return Patch("core/leases/expiration_manager.py", old, new + old)


BUGS: dict[str, KnownBug] = {
    "ack-before-commit": KnownBug(
        "a write is acknowledged before any node has it in its log",
        ("linearizable", "nothing-lost"),
        "clients that write the same keys; at the latest when the leader is isolated or killed",
        (
            Patch(
                "core/pipeline/committer.py",
                "return self.consensus.stable_position(relied_on)",
                "return None  # so that every precondition is in the batch",
            ),
            Patch(
                "core/pipeline/committer.py",
                """await self.consensus.propose(
                batch, timeout_s=timeout_s, stable_at=stable_at, may_wait=proposal.may_wait
            )""",
                "await self._hasty(batch, timeout_s)",
            ),
            Patch(
                "core/pipeline/committer.py",
                "    async def pause(self, call: Call, attempt: int) -> None:\n",
                """    async def _hasty(self, batch, timeout_s):
        status = self.consensus.status()
        if status.role.value != "leader" or not status.ready:
            return await self.consensus.propose(batch, timeout_s=timeout_s)
        for wanted in batch.preconditions:
            record = await self.consensus.get(wanted.key)
            if (0 if record is None else record.revision) != wanted.revision:
                return Conflicted(wanted.key)
        task = asyncio.ensure_future(self.consensus.propose(batch, timeout_s=timeout_s))
        self.__dict__.setdefault("_tasks", set()).add(task)
        task.add_done_callback(lambda task: task.cancelled() or task.exception())
        return Applied(status.last_index + 1)

    async def pause(self, call: Call, attempt: int) -> None:
""",
            ),
        ),
    ),
    "read-without-barrier": KnownBug(
        "a read is served from local state, however stale",
        ("linearizable", "nothing-stale"),
        "reads from every node while a follower or a deposed leader is isolated",
        (
            Patch(
                "core/pipeline/intake.py",
                "if call.request.consistency is not Consistency.STALE and not self.consensus.current():",
                "if self.consensus.leader_id() == self.node_id and not self.consensus.status().ready:",
            ),
            Patch(
                "core/reads/read_path.py",
                "if self.intake.consensus.current():",
                "if self.intake.consensus.leader_id() != self.intake.node_id or self.intake.consensus.status().ready:",
            ),
        ),
    ),
    "keep-keys-on-quorum-loss": KnownBug(
        "a node that has lost its quorum for longer than the grace keeps its keys",
        ("seals-in-time",),
        "an isolated minority, for longer than seal.quorum_loss_grace",
        (Patch("server/seal/sealing.py", "enabled=settings.seal_on_quorum_loss,", "enabled=False,"),),
    ),
    "stale-sealed-read": KnownBug(
        "a sealed node serves reads",
        ("nothing-from-sealed-nodes",),
        "reads of a node that was sealed after it had served; without a quorum they are stale too",
        (
            Patch(
                "core/core.py",
                "            return self._barrier()\n        except Unavailable:\n",
                """            barrier, kept = self._barrier(), self.__dict__.get("_kept")
            if kept is None or kept.keyring.active_term != barrier.keyring.active_term:
                self._kept = Barrier(barrier.keyring.without(()), self._runtime.random_bytes, fence=barrier.fence)
            return barrier
        except Unavailable:
            if "_kept" in self.__dict__:
                return self._kept
""",
            ),
            Patch(
                "core/pipeline/intake.py",
                "        if call.request.consistency is not Consistency.STALE and not self.consensus.current():\n",
                """        if self.gate() is vars(self.gate.__self__).get("_kept"):
            return
        if call.request.consistency is not Consistency.STALE and not self.consensus.current():
""",
            ),
            Patch(
                "core/reads/read_path.py",
                "if self.intake.consensus.current():",
                'is_kept = self.intake.gate() is vars(self.intake.gate.__self__).get("_kept")\n'
                "        if is_kept or self.intake.consensus.current():",
            ),
        ),
    ),
    "accept-revoked-token": KnownBug(
        "a token that was used on a node before its revocation is still accepted there",
        ("revoked-stays-revoked",),
        "reads with tokens before and after they are revoked, on the same node",
        (
            Patch("core/tokens/store.py", "async def authenticate(", "_SEEN = {}\n\n\nasync def authenticate("),
            Patch(
                "core/tokens/store.py",
                "    if record is None:\n        return None\n    entry = decode(record)\n"
                "    return AuthenticatedToken(",
                """    record = record or _SEEN.get(token_hash)
    if record is None:
        return None
    entry = decode(record)
    _SEEN[token_hash], _SEEN[entry.accessor] = record, AuthenticatedToken(token_hash, entry)
    return AuthenticatedToken(""",
            ),
            Patch(
                "core/tokens/engine.py",
                "store.by_hash(view, ctx.caller.token_hash, now=ctx.now, mounted=ctx.auth_mounts)\n",
                "store.by_hash(view, ctx.caller.token_hash, now=ctx.now, mounted=ctx.auth_mounts)\n"
                "    token = token or store._SEEN.get(ctx.caller.accessor)\n",
            ),
        ),
    ),
    "lose-audit-line": KnownBug(
        "every seventh audit entry is reported as written but dropped",
        ("everything-audited",),
        "an audit device, and a dozen requests",
        (
            Patch("core/audit/broker.py", "class _Lane:\n", "_LINES = itertools.count(1)\n\n\nclass _Lane:\n"),
            Patch("core/audit/broker.py", "import asyncio\n", "import asyncio\nimport itertools\n"),
            Patch(
                "core/audit/broker.py",
                "self.line_options.apply(entries)",
                "self.line_options.apply([entry for entry in entries if next(_LINES) % 7])",
            ),
        ),
    ),
    "ignore-full-disk": KnownBug(
        "writes are accepted although free disk space is below the reserve on every node",
        ("refuses-writes",),
        "writes while the disks of all nodes are nearly full",
        (Patch("server/assembly/requests.py", "check_disk_space=audit.disk.check,", "check_disk_space=lambda: None,"),),
    ),
    "outlive-lease": KnownBug(
        "leases expire an hour too late",
        ("leases-keep-time",),
        "a lease of a few seconds, probed after it expires",
        (_lease_clock(3600),),
    ),
    "lose-lease": KnownBug(
        "leases expire an hour too early",
        ("leases-keep-time",),
        "a lease of less than an hour, probed before it expires; a new leader expires none for 15 s",
        (_lease_clock(-3600),),
    ),
    "plaintext-on-disk": KnownBug(
        "written data is traced in plaintext to the data directory",
        ("nothing-readable",),
        "a write with a marker in it",
        (
            _before_each_request(
                """
if request.operation.writes:
    with (base.data_dir / "trace.log").open("a") as trace:
        trace.write(f"{request.path} {request.data}\\n")
"""
            ),
        ),
    ),
    "plaintext-on-wire": KnownBug(
        "written data is sent to another member without TLS",
        ("nothing-readable",),
        "a write with a marker in it, where the wire is captured",
        (
            _before_each_request(
                """
import asyncio
if request.operation.writes:
    status = consensus.raft.status()
    for member in [peer.member for peer in status.peers if peer.member.node_id != status.node_id][:1]:
        host, _, port = member.cluster_address.rpartition(":")
        try:
            _, writer = await asyncio.open_connection(host, int(port))
            writer.write(str(request.data).encode())
            writer.close()
            await writer.wait_closed()
        except OSError:
            pass
"""
            ),
        ),
    ),
    "recover-late": KnownBug(
        "after an election no secret is served for two minutes",
        ("recovers", "serves-through"),
        "a new leader",
        (
            _before_each_request(
                """
if request.path.startswith("secret/"):  # the leader may also change during setup
    term, now = consensus.raft.status().term, runtime.monotonic()
    # The nodes share the term of the cluster's first request: a node may get no request before the election.
    import contextlib, os
    marker = os.path.join(os.path.dirname(__file__), "first-term")
    with contextlib.suppress(FileExistsError):
        os.symlink(str(term), marker)
    since = patched.__dict__.setdefault("since", {})
    if since.setdefault(term, now) + 120 > now and term > int(os.readlink(marker)):
        from holdfast.proto.errors import NoLeader
        raise NoLeader("no leader is known: an election is under way or quorum is lost; try again")
"""
            ),
        ),
    ),
    "stall-on-login": KnownBug(
        "every login attempt blocks the event loop for eight seconds, and a node seals after any such pause",
        ("no-election", "no-seal"),
        "login attempts on the leader, and a seal.quorum_loss_grace that is shorter than the stall",
        (
            _before_each_request(
                """
if "/login/" in request.path:
    import time
    time.sleep(8)
"""
            ),
            # The stall alone seals the node only if the next one begins before a majority has answered.
            Patch("cluster/seal/quorum_guard.py", "elif verdict is WatchResult.WOKE:", "elif False:"),
        ),
    ),
    "end-unexpectedly": KnownBug(
        "the process exits with code 99 after 200 requests",
        ("no-unexpected-end",),
        "a few hundred requests",
        (
            _before_each_request(
                """
patched.served = patched.__dict__.get("served", 0) + 1
if patched.served > 200:
    import os
    os._exit(99)
"""
            ),
        ),
    ),
    "forget-unsent": KnownBug(
        "a replaced primary forgets the writes that it had not replicated",
        ("copied-is-kept",),
        "a promotion while the clusters are partitioned and the old primary accepts writes",
        (
            Patch(
                "cluster/replication/transitions.py",
                "            fork=fork,\n",
                "            fork=replace(fork, after=self._raft.state.last_revision),\n",
            ),
        ),
    ),
    "decrypt-with-wrong-name": KnownBug(
        "a secondary's readiness check decrypts records under a wrong name, so the secondary is never promotable",
        ("decrypts-after-rotations",),
        "a promotion after which the old primary becomes a secondary",
        (
            Patch(
                "server/replication/readiness.py",
                "self._barrier().decrypt(key, stored[_REVISION_BYTES:])",
                'self._barrier().decrypt(key + b"x", stored[_REVISION_BYTES:])',
            ),
        ),
    ),
    "worker-skips-barrier": KnownBug(
        "a worker serves reads without asking its node whether they are current",
        ("linearizable", "nothing-stale"),
        "reads from the workers of an isolated node",
        (
            Patch(
                "server/workers/service.py",
                "return None if self._parts.consensus.current() else self._wait_until_current(timeout_s)",
                "return None",
            ),
        ),
    ),
    "worker-drops-backlog": KnownBug(
        "a worker that resumes ignores the changes that were sent to it during its pause",
        ("nothing-stale", "revoked-stays-revoked"),
        "a write and a revocation while a worker is paused",
        (
            Patch(
                "server/workers/service.py",
                'self._link.notify("applied", revision, changed)',
                'self._link.notify("applied", revision, changed, elapsed_s())',
            ),
            Patch(
                "server/workers/proxies.py",
                "    def _applied(self, revision: int, changed: Sequence[bytes]) -> None:\n",
                "    def _applied(self, revision, changed, sent_s):\n"
                "        if elapsed_s() - sent_s > 0.9:\n"
                "            return\n",
            ),
        ),
    ),
    "hide-shutdown": KnownBug(
        "a stopping node passes its health checks until it closes its port",
        ("no-failed-request",),
        "a restart behind a load balancer",
        (Patch("server/node.py", "is_stopping = True", "is_stopping = False"),),
    ),
    "ready-without-audit": KnownBug(
        "a node that cannot audit, and so rejects every request, reports that it is ready",
        ("readiness-matches-service", "alerts-match-outages"),
        "an audit device that fails for a follower",
        (Patch("server/service/monitor.py", "await self._confirm_audit_outage()", "False"),),
    ),
    "stay-unready": KnownBug(
        "a node that serves again after an audit outage keeps failing its health check",
        ("readiness-matches-service",),
        "an audit device that fails and recovers",
        (
            Patch(
                "server/service/monitor.py",
                "await self._confirm_audit_outage()",
                "await self._confirm_audit_outage() or self._admission.reason == Reason.AUDIT_FAILED",
            ),
        ),
    ),
    "count-sealed-voters": KnownBug(
        "the failure tolerance counts sealed voters, which cannot take over",
        ("tolerance-holds",),
        "sealed followers, and the loss of as many nodes as the tolerance allows",
        (
            Patch(
                "server/service/members.py", "min(state.failure_tolerance, ready_voters - 1)", "state.failure_tolerance"
            ),
        ),
    ),
    "trust-one-clock": KnownBug(
        "the leader purges by its own wall clock, whatever the others show",
        ("nothing-destroyed",),
        "deleted objects under purge protection, and a leader whose clock is far ahead",
        (
            Patch("server/clock/agreement.py", "if own_s not in confirmed:", "if False:"),
            Patch("server/clock/purge_hold.py", "self._hold = _create_hold(cause, steps)", "self._hold = None"),
        ),
    ),
    "ignore-slow-disk": KnownBug(
        "a leader with a slow disk stays the leader",
        ("avoids-slow-disk",),
        "slow syncs on the leader",
        (Patch("cluster/raft/timing.py", "slow_sync_s: float = 0.1", "slow_sync_s: float = 100.0"),),
    ),
    "wrong-digest": KnownBug(
        "a node reports an incorrect state digest",
        ("replicas-agree",),
        "injected into only some of the nodes",
        (
            Patch(
                "gateways/grpc/replica_service.py",
                "bytes.fromhex(status.state_digest)",
                "bytes.fromhex(status.state_digest)[::-1]",
            ),
        ),
    ),
}


def inject_bug(name: str, *node_ids: str) -> Callable[[World], None]:
    """Return a setup step that injects a bug into the given nodes (default: all)."""
    if name not in BUGS:
        raise KeyError(f"unknown bug {name}; choose from {', '.join(BUGS)}")

    def give(world: World) -> None:
        nodes = [world.cluster.nodes[node_id] for node_id in node_ids or world.cluster.nodes]
        source = patched_source.copy(nodes[0].directory.parent / "patched" / name, BUGS[name].patches, f"bug.{name}")
        path = os.pathsep.join(filter(None, [str(source), os.environ.get("PYTHONPATH")]))
        for node in nodes:
            node.environment["PYTHONPATH"] = path

    return give
