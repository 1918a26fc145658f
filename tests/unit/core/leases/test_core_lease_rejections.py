"""Lease requests that are rejected, and revocations that recover from a rejected batch."""

from typing import Any

import pytest
from support.node.leases import count_lease_records, issue_lease, lease_node, live_credentials

from holdfast.core.leases import engine, revocation_jobs
from holdfast.core.plugin.conformance.leasing import LeaseEngine
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Overloaded


@pytest.mark.parametrize("action", ["renew", "revoke"])
async def test_body_cannot_name_another_lease_than_the_authorized_path(action: str) -> None:
    node = await lease_node()
    own = await issue_lease(node)
    other = await issue_lease(node)
    with pytest.raises(InvalidArgument, match="differs from the lease ID in the path"):
        await node.ask("update", f"sys/leases/{action}/{own.lease_id}", {"lease_id": other.lease_id})
    await node.jobs.expire_leases()
    assert len(await live_credentials(node)) == 2


async def test_revocation_without_lease_id_is_rejected() -> None:
    node = await lease_node()
    with pytest.raises(InvalidArgument, match="lease_id is required"):
        await node.ask("update", "sys/leases/revoke")


async def test_lease_is_not_extended_when_its_engine_fails_to_renew() -> None:
    class FailingEngine(LeaseEngine):
        async def renew(self, *_arguments: Any) -> None:
            raise OSError("password=hunter2")

    node = await lease_node(FailingEngine())
    lease = {"lease_id": (await issue_lease(node)).lease_id}
    with pytest.raises(FailedPrecondition, match="the engine failed to renew") as rejected:
        await node.ask("update", "sys/leases/renew", lease | {"increment": 600})
    assert "hunter2" not in str(rejected.value)
    assert (await node.ask("update", "sys/leases/lookup", lease))["ttl"] == 60


async def test_synchronous_revocation_of_too_many_leases_revokes_none(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(engine, "SYNC_MAX", 1)
    node = await lease_node()
    for _ in range(2):
        await issue_lease(node)
    with pytest.raises(FailedPrecondition, match="revoke them without sync"):
        await node.ask("update", "sys/leases/revoke-prefix/lease", {"sync": True})
    await node.jobs.expire_leases()
    assert len(await live_credentials(node)) == 2


async def test_prefix_revocation_over_the_limit_succeeds_after_the_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(revocation_jobs, "JOBS_MAX", 1)
    node = await lease_node()
    request = ("update", "sys/leases/revoke-prefix/lease", {"sync": False})
    await issue_lease(node)
    await node.ask(*request)
    later = await issue_lease(node)
    with pytest.raises(Overloaded, match="pending prefix revocations"):
        await node.ask(*request)
    await node.jobs.expire_leases()
    assert await live_credentials(node) == {later.data["number"]}
    await node.ask(*request)
    await node.jobs.expire_leases()
    assert not await live_credentials(node)


@pytest.mark.parametrize("rejections", [1, 2], ids=["batch", "batch and single lease"])
async def test_revocation_is_retried_after_its_commit_was_rejected(rejections: int) -> None:
    node = await lease_node()
    for lease in [await issue_lease(node), await issue_lease(node)]:
        await node.ask("update", "sys/leases/revoke", {"lease_id": lease.lease_id, "sync": False})
    errors = [InvalidArgument("the batch is too large") for _ in range(rejections)]

    async def reject() -> None:
        if len(errors) > 1:
            node.before_write(reject)
        raise errors.pop()

    node.before_write(reject)
    await node.jobs.expire_leases()
    assert not errors
    assert len(await live_credentials(node)) == rejections - 1
    node.jobs.advance(3600)
    await node.jobs.expire_leases()
    assert not await live_credentials(node)
    assert await count_lease_records(node) == 0
