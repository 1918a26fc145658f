"""A follower evaluates allowlisted writes and sends only their batches; the leader checks and orders them."""

import asyncio
import secrets
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from structlog.testing import capture_logs
from support.node.core_node import CoreNode, RecordingAuditDevice, request_id
from support.node.leader_and_follower import Pair
from support.node.local_consensus import Fault
from support.virtual.virtual_time import virtual

from holdfast.cluster.raft.consensus import Applied, Role
from holdfast.core.audit import AuditBroker
from holdfast.core.pipeline.call import Limits
from holdfast.core.pipeline.committer import Committer
from holdfast.core.pipeline.role import ClusterRole
from holdfast.core.pipeline.submission import REJECTED, Submission, sign
from holdfast.engines.ssh import SshEngine
from holdfast.proto.errors import NoSpace, OutcomeUnknown, PermissionDenied, Sealed, Unauthenticated, Unavailable
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import Batch
from holdfast.storage.keyring import Keyring

SECRET, PUT, LOGIN = "secret/data/db", {"data": {"a": 1}}, "auth/approle/login"


async def test_a_follower_evaluates_writes_logins_renewals_and_token_creation() -> None:
    pair = await Pair().start()
    follower, login = pair.follower, await pair.approle()
    assert (await follower.ask("update", SECRET, PUT))["version"] == 1
    await follower.auth("auth/token/renew-self", token=await follower.token_by(LOGIN, login, token=""))
    await pair.leader.ask("read", SECRET, token=await follower.token_by("auth/token/create"))
    assert ([type(outcome) for outcome in pair.outcomes], pair.forwarded) == ([Applied] * 4, [])


async def test_a_route_that_is_not_listed_is_forwarded_although_its_decision_is_cached() -> None:
    pair = await Pair().start()
    await pair.leader.ask("update", SECRET, PUT)
    pair.follower.consensus.set_role(Role.LEADER)
    pair.follower.consensus.fail_next(Fault.OVERLOADED)  # after the decision is cached
    await asyncio.gather(pair.follower.ask("delete", SECRET), return_exceptions=True)
    pair.follower.consensus.set_role(Role.FOLLOWER, leader_id="node-1")
    await pair.follower.ask("delete", SECRET)
    assert (pair.outcomes, pair.forwarded) == ([], [SECRET])


async def test_a_batch_conflicts_with_the_revocation_of_a_cached_token() -> None:
    pair = await Pair().start()
    token = await pair.leader.token_by("auth/token/create")
    for _ in range(2):
        await pair.follower.ask("update", SECRET, PUT, token=token)
    pair.in_transit = lambda: pair.leader.ask("update", "auth/token/revoke", {"token": token})
    with pytest.raises(Unauthenticated):
        await pair.follower.ask("update", SECRET, PUT, token=token)
    assert (await pair.leader.ask("read", SECRET))["metadata"]["version"] == 2


async def test_a_follower_catches_up_before_it_evaluates() -> None:
    pair = await Pair().start()

    async def read_barrier(*, timeout_s: float) -> None:
        await pair.leader.ask("update", SECRET, PUT)

    pair.follower.consensus.read_barrier = read_barrier
    assert (await pair.follower.ask("update", SECRET, PUT))["version"] == 2
    assert not pair.forwarded


async def test_a_follower_that_is_sealed_during_the_evaluation_sends_nothing() -> None:
    pair = await Pair().start()

    async def read_barrier(*, timeout_s: float) -> None:
        pair.follower.sealed = True

    pair.follower.consensus.read_barrier = read_barrier
    with pytest.raises(Sealed):
        await pair.follower.ask("update", SECRET, PUT)
    assert not pair.outcomes


async def test_the_leader_accepts_a_batch_only_from_a_sender_with_the_active_key() -> None:
    pair = await Pair().start()
    pair.rotate(pair.leader)
    receive, barrier = pair.leader.core.leader_link.receiver.receive, pair.leader.barrier
    submission, other_keys = pair.submission(barrier.fence), Keyring.generate(secrets.token_bytes)
    signed = sign(submission, barrier, "node-2")
    for payload in (
        b"",
        sign(submission, Barrier(other_keys.rotated(secrets.token_bytes), secrets.token_bytes), "node-2"),
        sign(submission, pair.follower.barrier, "node-2"),  # the previous key
        sign(submission, barrier, "node-3"),
        signed[:-1] + bytes((signed[-1] ^ 1,)),
    ):
        assert await receive("node-2", payload) == REJECTED
    assert not pair.leader.consensus.proposed
    assert isinstance(await receive("node-2", signed), Applied)


async def test_the_leader_rejects_a_batch_without_the_revision_of_its_keyring() -> None:
    pair = await Pair().start()
    pair.rotate(pair.leader, pair.follower)
    payload = sign(pair.submission(), pair.follower.barrier, "node-2")
    assert await pair.leader.core.leader_link.receiver.receive("node-2", payload) == REJECTED


@pytest.mark.parametrize("delay", [{"time": 1_800_000_011.0}, {"waited_s": 11.0}], ids=["in transit", "in a socket"])
async def test_the_leader_rejects_a_batch_after_its_deadline(delay: dict[str, float]) -> None:
    pair = await Pair().start()
    payload = sign(pair.submission(), pair.follower.barrier, "node-2")
    vars(pair.leader).update(delay)
    assert await pair.leader.core.leader_link.receiver.receive("node-2", payload) == REJECTED


def make_secondary(*nodes: CoreNode) -> None:
    """Give nodes the role of a performance secondary whose primary confirms everything."""
    primary = SimpleNamespace(reachable=True, catch_up=AsyncMock())
    for node in nodes:
        node.set_role(ClusterRole(check_serving=lambda: None, primary=primary))


async def test_a_follower_of_a_secondary_evaluates_only_writes_that_stay_in_its_cluster() -> None:
    pair = await Pair().start()
    follower, login = pair.follower, await pair.approle()
    await pair.leader.ask("update", "sys/mounts/own", {"type": "kv", "local": True, "options": {"version": "1"}})
    make_secondary(pair.leader, follower)
    await follower.token_by(LOGIN, login, token="")  # creates the entity, which is replicated
    await follower.ask("update", SECRET, PUT)
    assert (pair.outcomes, pair.forwarded) == ([REJECTED], [LOGIN, SECRET])
    await follower.auth("auth/token/renew-self", token=await follower.token_by(LOGIN, login, token=""))
    await follower.token_by("auth/token/create")
    await follower.ask("update", "own/db", {"a": 1})
    assert ([type(outcome) for outcome in pair.outcomes[1:]], pair.forwarded) == ([Applied] * 4, [LOGIN, SECRET])


async def test_the_leader_of_a_secondary_rejects_a_local_batch_of_a_replicated_engine() -> None:
    pair = await Pair(engines=[SshEngine()]).start()
    await pair.leader.ask("update", "sys/mounts/ssh", {"type": "ssh"})
    await pair.leader.ask("update", "ssh/config/ca", {"key_type": "ed25519"})
    await pair.leader.ask(
        "update", "ssh/roles/r", {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "*"}
    )
    make_secondary(pair.leader)  # the follower does not know yet
    await pair.follower.ask("update", "ssh/issue/r", {"key_type": "ed25519", "valid_principals": "a"}, wrap_ttl_s=60)
    assert (pair.outcomes, pair.forwarded) == ([REJECTED], ["ssh/issue/r"])


async def test_a_leader_that_serves_no_requests_rejects_batches() -> None:
    pair = await Pair().start()
    pair.leader.set_role(ClusterRole(check_serving=Mock(side_effect=Unavailable("a DR secondary"))))
    payload = sign(Submission(Batch(), "", True, 1, 10, pair.leader.time + 10, False), pair.follower.barrier, "node-2")
    assert await pair.leader.core.leader_link.receiver.receive("node-2", payload) == REJECTED


async def test_the_leader_counts_every_encryption_of_a_follower() -> None:
    pair = await Pair().start()
    login, before = await pair.approle(token_type="batch"), pair.leader.barrier.encryptions
    for _ in range(2):
        await pair.follower.ask("update", SECRET, PUT, node_retries=True)
        await pair.follower.auth(LOGIN, login, token="")
    assert pair.leader.barrier.encryptions - before == pair.follower.barrier.encryptions > 0


async def test_the_encryptions_of_an_undelivered_batch_are_reported_with_the_next() -> None:
    async def fail() -> None:
        raise Unavailable("not delivered")

    pair = await Pair().start()
    pair.in_transit = fail
    await pair.follower.ask("update", SECRET, PUT)
    before = pair.leader.barrier.encryptions
    await pair.follower.ask("update", SECRET, PUT)
    assert pair.leader.barrier.encryptions - before == pair.follower.barrier.encryptions


@pytest.mark.parametrize("node", ["leader", "follower"])
@virtual
async def test_a_batch_token_login_needs_no_log_entry_but_passes_the_fence(node: str) -> None:
    def check_fence() -> None:
        if is_fenced:
            raise Unavailable("stop-writes-after has stopped this primary")

    pair, is_fenced = await Pair(check_fence=check_fence).start(), False
    login, asker = await pair.approle(token_type="batch"), getattr(pair, node)
    await asker.auth(LOGIN, login, token="")  # creates the entity
    pair.leader.consensus.proposed.clear()
    token = await asker.token_by(LOGIN, login, token="", node_retries=True)
    await pair.leader.ask("read", "auth/token/lookup-self", token=token)
    assert not pair.leader.consensus.proposed
    is_fenced = True
    with pytest.raises(Unavailable, match="stop-writes-after"):
        await asker.auth(LOGIN, login, token="")


async def test_a_batch_token_login_conflicts_with_the_deletion_of_its_role() -> None:
    pair = await Pair().start()
    login = await pair.approle(token_type="batch")
    await pair.follower.auth(LOGIN, login, token="")
    pair.in_transit = lambda: pair.leader.ask("delete", "auth/approle/role/app")
    with pytest.raises(Unauthenticated):
        await pair.follower.auth(LOGIN, login, token="")


async def test_a_deposed_leader_issues_no_batch_token() -> None:
    pair = await Pair().start()
    node, login = pair.leader, await pair.approle(token_type="batch")
    await node.auth(LOGIN, login, token="")

    async def read_barrier(*, timeout_s: float) -> None:
        node.consensus.set_role(Role.FOLLOWER)

    node.consensus.read_barrier = read_barrier
    with pytest.raises(Unavailable):
        await node.auth(LOGIN, login, token="")


async def test_logins_with_a_lockout_are_evaluated_and_counted_by_the_leader() -> None:
    pair = await Pair().start()
    login = await pair.approle({"user_lockout_config": {"lockout_threshold": "2"}})
    await pair.follower.auth(LOGIN, login, token="")
    for _ in range(2):
        with pytest.raises(Unauthenticated):
            await pair.follower.auth(LOGIN, {**login, "secret_id": "wrong"}, token="")
    with pytest.raises(PermissionDenied, match="locked"):
        await pair.follower.auth(LOGIN, login, token="")
    assert not pair.outcomes


async def test_use_limits_mfa_codes_and_retries_stay_on_the_leader() -> None:
    pair = await Pair().start()
    follower, limited = pair.follower, await pair.leader.token_by("auth/token/create", {"num_uses": 2})
    await follower.auth(LOGIN, await pair.approle(secret_id_num_uses=1), token="")
    await follower.ask("update", SECRET, PUT, token=limited)
    await follower.ask("update", SECRET, PUT, mfa=("phone:123456",))
    await follower.ask("update", SECRET, PUT, request_id=request_id(1, age_ms=5))
    assert (pair.outcomes, len(pair.forwarded)) == ([], 4)


async def test_the_token_of_an_unlisted_auth_method_is_renewed_by_the_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    pair = await Pair().start()
    token = await pair.leader.token_by(LOGIN, await pair.approle(), token="")
    monkeypatch.setattr("holdfast.core.pipeline.remote.RENEWAL_METHODS", frozenset())
    await pair.follower.auth("auth/token/renew-self", token=token)
    assert (pair.outcomes, pair.forwarded) == ([], ["auth/token/renew-self"])


async def test_contended_writes_queue_at_the_leader_and_none_fails() -> None:
    pair = await Pair().start()
    writes = [node.ask("update", SECRET, PUT) for node in (pair.follower, pair.leader) * 30]
    assert sorted(written["version"] for written in await asyncio.gather(*writes)) == list(range(1, 61))


@pytest.mark.parametrize("fault", [Fault.LOST_REPLY, Fault.LOST_PROPOSAL, Fault.NOT_LEADER, Fault.OVERLOADED])
async def test_a_batch_is_applied_once_across_a_leader_change(fault: Fault) -> None:
    pair = await Pair().start()
    pair.leader.consensus.fail_next(fault)
    assert (await pair.follower.ask("update", SECRET, PUT, node_retries=True))["version"] == 1
    assert (await pair.leader.ask("read", "secret/metadata/db"))["current_version"] == 1


@pytest.mark.parametrize("node", ["leader", "follower"])
@pytest.mark.parametrize("fault", [Fault.LOST_REPLY, Fault.LOST_PROPOSAL])
@pytest.mark.parametrize(("uses", "wrap_ttl_s"), [(0, 0), (5, 0), (0, 60)])
async def test_retried_renewal_is_recorded_only_if_repeating_it_would_show(
    node: str, fault: Fault, uses: int, wrap_ttl_s: int
) -> None:
    pair = await Pair().start()
    token = await pair.leader.token_by("auth/token/create", {"policies": ["default"], "ttl": 60, "num_uses": uses})
    pair.leader.consensus.proposed.clear()
    pair.leader.consensus.fail_next(fault)
    await getattr(pair, node).ask(
        "update", "auth/token/renew-self", {"increment": 600}, token=token, node_retries=True, wrap_ttl_s=wrap_ttl_s
    )
    assert (pair.leader.consensus.proposed[0].request is not None) == bool(uses or wrap_ttl_s)
    renewed = await pair.leader.ask("update", "auth/token/lookup", {"token": token})
    assert (renewed["ttl"], renewed["num_uses"]) == (600, max(uses - 1, 0))


@pytest.mark.parametrize("node", ["leader", "follower"])
async def test_applied_renewal_is_not_reported_as_rejected(node: str, monkeypatch: pytest.MonkeyPatch) -> None:
    pair, role = await Pair().start(), "auth/token/roles/app"
    await pair.leader.ask("update", role, {"orphan": True})
    token = await pair.leader.token_by("auth/token/create/app", {"policies": ["default"], "ttl": 60})

    async def delete_role_before_retry(*_: object) -> None:
        monkeypatch.undo()
        await pair.leader.ask("delete", role)

    monkeypatch.setattr(Committer, "pause", delete_role_before_retry)
    pair.leader.consensus.fail_next(Fault.LOST_REPLY)
    with pytest.raises(OutcomeUnknown):
        await getattr(pair, node).ask(
            "update", "auth/token/renew-self", {"increment": 600}, token=token, node_retries=True
        )
    assert (await pair.leader.ask("update", "auth/token/lookup", {"token": token}))["ttl"] == 600


async def test_a_follower_stores_nothing_when_the_disk_is_full() -> None:
    def full() -> None:
        raise NoSpace("the disk is full")

    pair = await Pair(check_disk_space=full).start()
    with pytest.raises(NoSpace):
        await pair.follower.ask("update", SECRET, PUT)
    await pair.follower.auth("auth/token/create")


async def test_a_follower_audits_its_writes_and_forwards_those_that_it_cannot_audit() -> None:
    device = RecordingAuditDevice()
    pair = await Pair(follower_audit=AuditBroker([device])).start()
    await pair.follower.ask("update", SECRET, PUT)
    pair.in_transit = lambda: pair.leader.ask("update", SECRET, PUT)
    await pair.follower.ask("update", SECRET, PUT)
    await pair.follower.ask("read", SECRET)  # waits for the entries before it
    expected = [("request", ""), ("response", ""), ("request", ""), ("response", "FORWARDED")]
    assert [(entry.type, entry.error) for entry in device.entries[:4]] == expected
    device.failing_from, pair.outcomes = 0, []
    await pair.follower.ask("update", SECRET, PUT)
    assert not pair.outcomes


async def test_the_leader_audits_an_occasional_write_once_with_the_address_of_its_client() -> None:
    on_leader, on_follower = RecordingAuditDevice(), RecordingAuditDevice()
    pair = await Pair(follower_audit=AuditBroker([on_follower]), audit=AuditBroker([on_leader])).start()
    on_leader.entries.clear()
    await pair.follower.ask("update", SECRET, PUT, remote_address="192.0.2.7:4000")
    recorded = [(entry.type, entry.remote_address, entry.forwarded_by) for entry in on_leader.entries]
    assert recorded == [("request", "192.0.2.7:4000", "node-2"), ("response", "192.0.2.7:4000", "node-2")]
    assert (on_follower.entries, pair.outcomes) == ([], [])


async def test_a_follower_issues_an_occasional_certificate_itself() -> None:
    pair = await Pair(engines=[SshEngine()]).start()
    await pair.leader.ask("update", "sys/mounts/ssh", {"type": "ssh"})
    await pair.leader.ask("update", "ssh/config/ca", {"key_type": "ed25519"})
    await pair.leader.ask(
        "update",
        "ssh/roles/r",
        {"key_type": "ca", "allow_user_certificates": True, "default_user": "a", "allowed_users": "a"},
    )
    more = {"remote_address": "192.0.2.7:4000", "wrap_ttl_s": 60}  # the wrapping makes it a write
    await pair.follower.respond("update", "ssh/issue/r", {"key_type": "ed25519"}, **more)
    assert ([type(outcome) for outcome in pair.outcomes], pair.forwarded) == ([Applied], [])


async def test_a_conflict_after_the_client_has_gone_is_not_logged_as_a_bug() -> None:
    pair = await Pair(follower_audit=AuditBroker([RecordingAuditDevice()])).start()

    async def disconnect_and_conflict() -> None:
        writing.cancel()
        await pair.leader.ask("update", SECRET, PUT)

    pair.in_transit = disconnect_and_conflict
    with capture_logs() as logs:
        writing = asyncio.create_task(pair.follower.ask("update", SECRET, PUT))
        await asyncio.wait([writing])
        await asyncio.gather(*pair.follower.core._shield._detached)
    assert (len(pair.outcomes), pair.forwarded, logs) == (1, [], [])


async def test_mfa_login_is_forwarded_to_leader() -> None:
    pair = await Pair().start()
    ask, login = pair.leader.ask, await pair.approle()
    method = (await ask("update", "identity/mfa/method/totp", {"issuer": "test"}))["method_id"]
    enforcement = {"mfa_method_ids": [method], "auth_method_types": ["approle"]}
    await ask("update", "identity/mfa/login-enforcement/all", enforcement)
    assert not (await pair.follower.auth(LOGIN, login, token=""))["client_token"]
    assert (pair.outcomes, pair.forwarded) == ([], [LOGIN])


async def test_a_delayed_renewal_does_not_revive_an_expired_token() -> None:
    async def delay() -> None:
        pair.leader.time += 25

    pair = await Pair().start()
    token = await pair.leader.token_by("auth/token/create", {"ttl": "3s"})
    pair.in_transit = delay
    with pytest.raises(Unauthenticated):
        await pair.follower.auth("auth/token/renew-self", {"increment": "1h"}, token=token)


async def test_rejected_batches_do_not_inflate_the_count_of_encryptions() -> None:
    def check_disk_space() -> None:
        if is_full:
            raise NoSpace("the disk is full")

    pair, is_full = await Pair(check_disk_space=check_disk_space).start(), True
    leader = pair.leader.barrier
    for _ in range(5):
        await pair.follower.auth("auth/token/create")
    is_full = False
    await pair.follower.auth("auth/token/create")
    assert leader.encryptions == leader.unreported_encryptions + pair.follower.barrier.encryptions


async def test_remote_logins_do_not_use_the_write_slots_of_the_leader() -> None:
    pair = await Pair(limits=Limits(writes_max=1)).start()
    login = await pair.approle()
    pair.leader.before_write(lambda: pair.leader.ask("update", SECRET, PUT))
    await pair.follower.auth(LOGIN, login, token="")
    assert not pair.forwarded
    assert (await pair.leader.ask("read", SECRET))["metadata"]["version"] == 1


async def test_a_follower_forwards_a_write_whose_reads_were_torn() -> None:
    pair = await Pair().start()
    await pair.leader.ask("update", "secret/config", {"max_versions": 1})
    await pair.leader.ask("update", SECRET, PUT)
    read = pair.follower.consensus.get

    async def write_then_read(key: bytes):
        await pair.leader.ask("update", SECRET, PUT)  # prunes the version that the follower is about to read
        return await read(key)

    pair.follower.consensus.get = write_then_read
    await pair.follower.ask("patch", SECRET, {"data": {"b": 2}})
    assert pair.forwarded == [SECRET]
    assert (await pair.leader.ask("read", SECRET))["data"] == {"a": 1, "b": 2}


@pytest.mark.parametrize("node", ["leader", "follower"])
@pytest.mark.parametrize("route", ["create", "create-orphan", "create/app"])
@virtual
async def test_a_fenced_primary_creates_no_batch_token(node: str, route: str) -> None:
    def check_fence() -> None:
        if is_fenced:
            raise Unavailable("stop-writes-after has stopped this primary")

    is_fenced = False
    pair = await Pair(check_fence=check_fence).start()
    await pair.leader.ask("update", "auth/token/roles/app", {"orphan": True})
    data = {"type": "batch", "policies": ["default"]}
    await getattr(pair, node).auth(f"auth/token/{route}", data)
    is_fenced = True
    with pytest.raises(Unavailable, match="stop-writes-after"):
        await getattr(pair, node).auth(f"auth/token/{route}", data)
