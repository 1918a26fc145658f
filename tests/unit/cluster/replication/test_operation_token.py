"""The operation token: the recovery operations that it authorizes for key holders, and its limits."""

import asyncio
import re
from collections.abc import AsyncIterator
from functools import partial

import pytest
from support.virtual.simulated_sites import DR, PERFORMANCE, Site, run_sites

from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import mount_table
from holdfast.core.plugin.internal.node_actions import Guard
from holdfast.core.request import Operation, Request
from holdfast.proto.errors import (
    AuditFailed,
    FailedPrecondition,
    HoldfastError,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    Unauthenticated,
    Unavailable,
)
from holdfast.server.replication import operation_token

SECRET = "the-secret-value"

ACCEPTING_ROUTES = {
    *(
        f"{base}/{path}"
        for base in (DR, PERFORMANCE)
        for path in (
            "primary/demote",
            "primary/revoke-secondary",
            "secondary/cancel-promotion",
            "secondary/disable",
            "secondary/promote",
            "secondary/promote-drill",
            "secondary/promote-dry-run",
            "secondary/update-primary",
        )
    ),
    f"{DR}/primary/config",
    "sys/inconsistencies",
    *(f"sys/inconsistencies/{verb}/x" for verb in ("delete", "discard", "restore", "undo")),
    "sys/purge-hold",
    "sys/purge-hold/end",
    "sys/recovery/audit/x",
    "sys/recovery/revoke-token",
}
"""Every route that an operation token authorizes. Add one only if it returns no secret and adds no secondary."""


async def fence(london: Site, paris: Site) -> None:
    await paris.follow(london)
    await london.write(f"{DR}/primary/config", stop_writes_after="10s")
    paris.cluster.crash()
    await london.until(lambda status: status["fenced"])


@pytest.mark.parametrize(
    ("path", "data"),
    [(f"{DR}/primary/config", {"stop_writes_after": 0}), (f"{DR}/primary/revoke-secondary", {"id": "paris"})],
)
def test_key_holders_lift_a_fence_only_after_confirming_that_no_secondary_was_promoted(path: str, data: dict) -> None:
    async def test(london: Site, paris: Site) -> None:
        await fence(london, paris)
        with pytest.raises(PermissionDenied):
            await london.recover(path, **data, no_secondary_promoted=True, dr_operation_token="hfo.wrong")
        with pytest.raises(FailedPrecondition, match="no_secondary_promoted"):
            await london.recover(path, **data)
        with pytest.raises(Unavailable, match="stop-writes-after"):
            await london.put("1")
        await london.recover(path, **data, no_secondary_promoted=True)
        await london.put("1")

    run_sites(test)


def test_a_fenced_primary_without_audit_is_recovered_and_no_step_goes_unrecorded() -> None:
    async def test(london: Site, paris: Site) -> None:
        receiver = await london.enable_audit("first")
        await fence(london, paris)
        receiver.lost = True
        token = {"dr_operation_token": await london.operation_token()}
        with pytest.raises(Unavailable, match="stop-writes-after"):
            await london.recover("sys/recovery/audit/first", type="second", **token)
        await london.recover(f"{DR}/primary/config", stop_writes_after=0, no_secondary_promoted=True, **token)
        with pytest.raises(AuditFailed):
            await london.put("1")
        with pytest.raises(NotFound, match="first/"):
            await london.recover("sys/recovery/audit/other", type="second", **token)
        with pytest.raises(FailedPrecondition, match="test entry"):
            await london.recover("sys/recovery/audit/first", type="first", **token)
        await london.recover("sys/recovery/audit/first", type="second", **token)
        await london.put("1")
        assert "secret/data/x" in str(london.receivers["second"].entries)
        generated, *uses = london.recorded()
        assert {entry["token_id"] for entry in uses} == {generated["token_id"]}
        outcomes = ["UNAVAILABLE", "OK", "NOT_FOUND", "FAILED_PRECONDITION", "OK"]
        assert [entry["outcome"] for entry in uses[1::2]] == outcomes
        assert (uses[2]["path"], uses[2]["no_secondary_promoted"]) == (f"{DR}/primary/config", "True")
        assert token["dr_operation_token"] not in london.recovery_log.read_text()
        assert london.recovery_log.stat().st_mode & 0o077 == 0

    run_sites(test)


def test_an_audit_device_is_not_replaced_with_one_that_discards() -> None:
    async def test(london: Site) -> None:
        receiver = await london.enable_audit("first")
        with pytest.raises(InvalidArgument, match="records nothing"):
            await london.recover("sys/recovery/audit/first", type="file", options={"file_path": "discard"})
        await london.put("1")
        assert "secret/data/x" in str(receiver.entries)

    run_sites(test, count=1)


def test_an_audit_device_is_replaced_although_the_table_is_written_meanwhile() -> None:
    async def test(london: Site) -> None:
        await london.enable_audit("first")
        receiver = london.receivers["second"]
        write = receiver.write

        async def write_after_a_change(entry: bytes) -> None:
            receiver.write = write
            await london.enable_audit("third")
            await write(entry)

        receiver.write = write_after_a_change
        await london.recover("sys/recovery/audit/first", type="second")
        await london.put("1")
        assert "secret/data/x" in str(receiver.entries)

    run_sites(test, 1)


def test_every_working_audit_device_records_a_use_without_the_token_or_a_share() -> None:
    async def test(london: Site) -> None:
        lost, *working = [await london.enable_audit(name) for name in ("first", "second", "third")]
        lost.lost = True
        token = await london.operation_token()
        await london.recover("sys/recovery/revoke-token", dr_operation_token=token)
        await asyncio.sleep(1)
        for receiver in working:
            used = [entry["data"] for entry in receiver.entries if entry.get("event") == "operation_token_used"]
            assert [use["path"] for use in used] == ["sys/recovery/revoke-token"]
            assert sum(entry.get("request", {}).get("path") == used[0]["path"] for entry in receiver.entries) == 2
            assert token not in str(receiver.entries)
            assert london.cluster.shares[0] not in str(receiver.entries)

    run_sites(test, 1)


def test_a_use_that_the_local_file_cannot_record_is_rejected() -> None:
    async def test(london: Site) -> None:
        await london.write(f"{DR}/primary/enable")
        token = await london.operation_token()
        london.recovery_log.unlink()
        london.recovery_log.mkdir()
        with pytest.raises(AuditFailed, match=r"recovery\.log"):
            await london.recover(f"{DR}/primary/demote", dr_operation_token=token)
        assert (await london.status())["mode"] == "primary"

    run_sites(test, 1)


def test_a_token_is_valid_in_one_cluster_until_it_expires_or_is_replaced_or_revoked(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(operation_token, "VALID_MS", 20_000)

    async def test(london: Site, paris: Site) -> None:
        async def accepts(site: Site, token: str) -> bool:
            with pytest.raises((NotFound, FailedPrecondition, PermissionDenied)) as raised:
                await site.recover("sys/recovery/audit/none", dr_operation_token=token)
            return raised.type is not PermissionDenied

        early = await london.operation_token()
        await paris.follow(london)
        assert [await accepts(site, early) for site in (london, paris)] == [True, False]
        later = await london.operation_token()
        await asyncio.sleep(2)
        assert [await accepts(site, later) for site in (london, paris)] == [True, False]
        assert not await accepts(london, early)
        await asyncio.sleep(20)
        assert not await accepts(london, later)
        last = await london.operation_token()
        await london.recover("sys/recovery/revoke-token", dr_operation_token=last)
        assert not await accepts(london, last)

    run_sites(test)


def test_a_snapshot_does_not_make_a_token_valid_in_another_cluster() -> None:
    async def restore(source: Site, target: Site) -> int:
        def request(site: Site) -> Request:
            return Request(operation=Operation.READ, path="", token=site.token)

        async def snapshot() -> AsyncIterator[bytes]:
            async for part in source.cluster.running_node().snapshots.save(request(source)):
                yield part.data

        restored = await target.cluster.running_node().snapshots.restore(request(target), snapshot(), force=True)
        target.cluster.shares, target.token = source.cluster.shares, source.token
        await target.cluster.unseal()
        return restored.data["index"]

    async def test(london: Site, paris: Site, berlin: Site) -> None:
        indexes = set()
        await asyncio.sleep(10)  # both new clusters finish their initial writes
        for source, target in ((london, paris), (paris, berlin)):
            token = await source.operation_token()
            indexes.add(await restore(source, target))
            with pytest.raises(PermissionDenied):
                await target.recover("sys/recovery/revoke-token", dr_operation_token=token)
            await source.recover("sys/recovery/revoke-token", dr_operation_token=token)
        assert len(indexes) == 1, "both copies were restored at the same revision"
        await berlin.recover("sys/recovery/revoke-token")

    run_sites(test, 3)


def test_a_performance_secondary_is_recovered_without_its_primary_and_its_audit_device() -> None:
    async def test(london: Site, paris: Site) -> None:
        await london.put(SECRET)
        await paris.follow(london, PERFORMANCE)
        receiver = await paris.enable_audit("first")
        london.cluster.crash()
        receiver.lost = True
        await paris.recover("sys/recovery/audit/first", type="second")
        assert await paris.get() == SECRET
        assert (await paris.recover(f"{PERFORMANCE}/secondary/promote")).data["mode"] == "primary"
        await paris.put("2")

    run_sites(test)


def test_a_token_authorizes_only_the_recovery_routes_and_reads_no_secret() -> None:
    async def test(london: Site, paris: Site) -> None:
        await london.put(SECRET)
        await london.write("sys/auth/approle", type="approle")
        await london.write("sys/mounts/database", type="database")
        await paris.follow(london)
        core, accepting, denied = london.cluster.running_node().requests.core, {}, 0
        mounts = core._router.mounted(await mount_table(core._committer.transaction(), ROOT), ROOT)
        specs = [(mount.path, spec) for mount in mounts if mount.kind != "system" for spec in mount.specs]
        specs += [(one.mount.path, spec) for one in core._router._system.values() for spec in one.mount.engine.paths()]
        for prefix, spec in specs:
            path = (prefix + re.sub(r"{[^}]*}", "x", spec.pattern)).rstrip("/")
            for operation, declared in spec.operations.items():
                action = declared.action
                if "dr_operation_token" in declared.fields:
                    accepting[path] = operation.value
                elif action is not None and action.guard is not Guard.TOKEN:
                    continue  # it needs no credential, and ignores this one
                else:
                    assert action is None or action.recover is None
                    denied += await is_denied(london, operation.value, path, public=spec.unauthenticated)
        assert accepting.keys() == ACCEPTING_ROUTES
        assert denied > 300
        for path in sorted(accepting):
            for site in (paris, london):
                await asyncio.sleep(4)  # the rate limit of requests without a token
                data = {"update-primary": {"token": ""}, "revoke-secondary": {"id": "x"}}.get(
                    path.rpartition("/")[2], {}
                )
                if "/restore/" in path:
                    data = {"snapshot": "x"}
                send = partial(site.cluster.request, accepting[path], path, timeout_s=30)
                with pytest.raises((PermissionDenied, Unauthenticated)):
                    await send({**data, "dr_operation_token": "hfo.wrong"})
                try:
                    shown = repr((await send({**data, "dr_operation_token": await site.operation_token()})).data)
                except HoldfastError as error:
                    shown = error.message
                assert SECRET not in shown
                assert london.token not in shown

    tokens: list[str] = []

    async def is_denied(site: Site, operation: str, path: str, *, public: bool) -> bool:
        """Send the token in both places, and compare the outcome with that of a string that is no token."""
        tokens[:] = tokens or [await site.operation_token()]
        outcomes = []
        for token in (tokens[0], "hfo." + "A" * (len(tokens[0]) - 4)):
            try:
                response = await site.cluster.request(operation, path, {"dr_operation_token": token}, token=token)
            except HoldfastError as error:
                outcomes.append(type(error))
            else:
                assert public, path
                assert SECRET not in repr(response.data)
                outcomes.append(None)
        assert outcomes[0] is outcomes[1], path
        return outcomes[0] is Unauthenticated

    run_sites(test)
