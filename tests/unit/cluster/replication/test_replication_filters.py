"""Paths filters: which secrets reach a performance secondary, and what it may change."""

import asyncio
import dataclasses
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Any

import pytest
import structlog
from support.node.core_node import run_due_work
from support.virtual.clusters import clusters
from support.virtual.clusters.keyed import KeyedCluster
from support.virtual.clusters.replicating import until
from support.virtual.clusters.served import ServedCluster
from support.virtual.virtual_time import virtual

from holdfast.cluster.replication.records import Filter, Mode
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, Unavailable
from holdfast.server.replication.filter_rules import load_layout
from holdfast.storage.keys import successor
from holdfast.storage.transaction import Transaction

MOUNTS = ("kv/", "x-kv/", "a/kv/", "a/x-kv/", "a/b/kv/", "c/kv/")
KV = {"type": "kv", "options": {"version": "2"}}


class Sites:
    """The primary `london` and its performance secondary `rome`."""

    def __init__(self, london: ServedCluster, rome: ServedCluster, others: Sequence[KeyedCluster]) -> None:
        self.london, self.rome, self.others = london, rome, others

    async def prefixes(self) -> dict[str, bytes]:
        layout = await load_layout(Transaction(self.london.consensus, self.london.open_barrier()))
        return {target.path: target.prefix for target in layout.targets}

    def stored_at_rome(self, prefix: bytes) -> bool:
        return any(True for _ in self.rome.cluster.raft.state.stored_between(prefix, successor(prefix)))

    async def received(self) -> set[str]:
        """Let rome catch up, and return the mounts that it has records of."""
        await self.rome.cluster.catch_up(self.london.cluster)
        prefixes = await self.prefixes()
        return {path for path, prefix in prefixes.items() if path.endswith("kv/") and self.stored_at_rome(prefix)}

    async def move_mount(self, old: str, new: str) -> None:
        await self.london.ask("update", "sys/remount", {"from": old, "to": new})

    async def restore(self, path: str, at: str, **more: Any) -> list[str]:
        """Restore a mount at london, and return the error or else the action for each secret."""
        page = await self.london.ask("update", "sys/kv/restore", {"path": path, "at": at}, **more)
        return [result["error"] or result["action"] for result in page["results"]]

    async def set_filter(self, *paths: str, allow: bool = False) -> None:
        await self.london.filters.set("rome", paths, allow=allow)
        await self.rome.cluster.catch_up(self.london.cluster)


@asynccontextmanager
async def sites(*others: str) -> AsyncIterator[Sites]:
    async with clusters("london", "rome", *others, keys=True) as (first, second, *rest):
        london, rome = await ServedCluster(first).bootstrap(), await ServedCluster(second).bootstrap()
        for namespace in ("a", "a/b", "c"):
            await london.ask("update", f"sys/namespaces/{namespace}")
        await london.enable_kv(*(mount.removesuffix("/") for mount in MOUNTS))
        await second.follow(first, Mode.PERFORMANCE)
        rome.core.clear_caches()
        yield Sites(london, rome, rest)


def count_copies(logged: Sequence[Any]) -> int:
    return sum(entry["event"] in ("replication_copies", "replication_filter_changed") for entry in logged)


@virtual
async def test_filter_selects_paths_and_whole_namespaces() -> None:
    cases: list[tuple[bool, list[str], set[str]]] = [
        (False, ["kv"], {"x-kv/", "a/kv/", "a/x-kv/", "a/b/kv/", "c/kv/"}),
        (False, ["a/kv/", " /c/ "], {"kv/", "x-kv/", "a/x-kv/", "a/b/kv/"}),
        (False, ["a"], {"kv/", "x-kv/", "c/kv/"}),
        (True, ["kv", "a/b"], {"kv/", "a/b/kv/"}),
        (True, ["a/kv"], {"a/kv/"}),
        (True, [], set()),
        (False, [], set(MOUNTS)),
    ]
    async with sites() as both:
        filters = both.london.filters
        for allow, paths, sent in cases:
            await both.set_filter(*paths, allow=allow)
            assert await both.received() == sent, paths
            assert {mount for mount in MOUNTS if await filters.recipients(mount) == ["rome"]} == sent
            shown = [path.strip().strip("/") + "/" for path in paths]
            assert await filters.describe("rome") == {"mode": "allow" if allow else "deny", "paths": shown}
        with pytest.raises(InvalidArgument, match="as they are listed"):
            await filters.set("rome", ["a/typo"])


@virtual
async def test_secrets_cannot_be_transferred_out_of_a_filtered_mount() -> None:
    async with sites() as both:
        london = both.london

        async def copy(source: str, destination: str, at: ServedCluster = london) -> None:
            await at.ask("update", "sys/kv/copy", {"source": source, "destination": destination})

        await copy("kv/x", "x-kv/unfiltered")
        await london.ask("update", "sys/mounts/here", {**KV, "local": True})
        for allow, path in ((False, "kv"), (True, "x-kv")):
            await both.set_filter(path, allow=allow)
            await copy("x-kv/x", f"kv/{path}")
            await copy("kv/x", f"here/{path}")
            with pytest.raises(FailedPrecondition, match="replication filter"):
                await copy("kv/x", "x-kv/y")
        with pytest.raises(FailedPrecondition, match="to the primary"):
            await copy("x-kv/x", "kv/y", both.rome)
        await both.set_filter("kv")
        london.replication.amend_filters = None  # as after a restore: the rules withhold a new mount only for now
        await london.enable_kv("new-kv")
        with pytest.raises(FailedPrecondition, match="replication filter"):
            await copy("kv/x", "new-kv/y")


@virtual
async def test_a_denied_mount_is_restored_only_into_a_mount_that_is_withheld() -> None:
    async with sites() as both:
        london = both.london
        before_the_moves = london.snapshot()
        await both.move_mount("x-kv", "late-kv")
        await both.set_filter("kv", "late-kv")
        await both.move_mount("kv", "moved-kv")
        at = london.snapshot()
        for mount in ("moved-kv", "late-kv"):
            await london.ask("delete", f"sys/mounts/{mount}")
        await run_due_work(london.housekeeper())
        await both.set_filter("kv", "late-kv", "c")
        for path, time in (("moved-kv/", at), ("x-kv/", before_the_moves)):
            with pytest.raises(FailedPrecondition, match="withheld the disabled mount"):
                await both.restore(path, time)
        assert await both.restore("late-kv/", at) == ["write"]
        await london.ask("update", "sys/mounts/moved-kv", KV)
        assert "withheld the disabled mount" in (await both.restore("moved-kv/", at))[0]
        await both.set_filter("late-kv", "moved-kv", "c")
        assert await both.restore("moved-kv/", at) == ["write"]
        assert await both.received() == {"a/kv/", "a/x-kv/", "a/b/kv/"}


@virtual
async def test_a_mount_that_was_not_allowed_is_not_restored_into_an_allowed_one() -> None:
    async with sites() as both:
        london = both.london
        at = london.snapshot()
        for path in ("sys/mounts/kv", "sys/mounts/x-kv", "a/sys/mounts/kv"):
            await london.ask("delete", path)
        await london.ask("update", "sys/mounts/new-kv", KV)
        await both.set_filter("new-kv", "a", allow=True)
        await both.move_mount("new-kv", "kv")
        assert "withheld the disabled mount" in (await both.restore("kv/", at))[0]
        assert await both.restore("x-kv/", at) == await both.restore("kv/", at, namespace="a") == ["write"]
        assert await both.received() == {"a/kv/", "a/x-kv/", "a/b/kv/"}


@virtual
async def test_a_disabled_mount_is_restored_past_a_filter_only_if_it_was_certainly_sent() -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("holdfast.server.replication.filter_rules.REMOVED_MAX", 1)
        async with sites() as both:
            london = both.london
            await both.set_filter("kv", "c/kv")
            at = london.snapshot()
            for path in ("sys/mounts/kv", "sys/mounts/x-kv"):
                await london.ask("delete", path)
            await both.received()
            both.rome.snapshots.saved, both.rome.time = london.snapshots.saved, london.time
            with pytest.raises(FailedPrecondition, match="to the primary"):
                await both.rome.ask("update", "sys/kv/restore", {"path": "x-kv/", "at": at})
            assert await both.restore("x-kv/", at) == ["write"]
            assert "x-kv/" in await both.received()
            for path in ("c/sys/mounts/kv", "sys/mounts/x-kv"):
                await london.ask("delete", path)
            with pytest.raises(FailedPrecondition, match="may have withheld"):
                await both.restore("x-kv/", at)


@virtual
async def test_denied_mount_stays_denied_after_cluster_restore() -> None:
    async with sites() as both:
        london = both.london
        await both.set_filter("kv")
        await both.move_mount("kv", "moved-kv")
        table = await Transaction(london.consensus, london.open_barrier()).get("shared/core/mounts")
        assert table is not None
        await london.ask("delete", "sys/mounts/moved-kv")
        await london.filters.step()
        txn = Transaction(london.consensus, london.open_barrier())
        txn.put("shared/core/mounts", table)  # its records have not been collected
        await london.consensus.propose(txn.batch(), timeout_s=10)
        await london.filters.step()
        assert await both.received() == set(MOUNTS) - {"kv/"}


@virtual
async def test_a_denied_path_stays_denied_when_it_is_created_again_or_moved() -> None:
    async with sites() as both:
        london = both.london
        await both.set_filter("kv", "c/kv", "a/b")
        for path in ("sys/mounts/kv", "sys/namespaces/c", "a/sys/namespaces/b"):
            await london.ask("delete", path)
        await london.filters.step()
        await both.set_filter("kv", "c/kv", "a/b")
        for namespace in ("c", "a/b"):
            await london.ask("update", f"sys/namespaces/{namespace}")
        await london.enable_kv("kv", "c/kv", "c/x-kv", "a/b/kv")
        assert await both.received() == {"x-kv/", "a/kv/", "a/x-kv/", "c/x-kv/"}
        await london.ask("update", "sys/remount", {"from": "kv", "to": "moved-kv"})
        await london.ask("update", "sys/remount", {"from": "x-kv", "to": "kv"})
        assert await both.received() == {"a/kv/", "a/x-kv/", "c/x-kv/"}
        assert (await london.filters.describe("rome"))["paths"] == ["kv/", "c/kv/", "a/b/", "moved-kv/"]


@virtual
async def test_a_mount_that_the_filter_has_not_seen_is_withheld_until_its_path_is_known() -> None:
    async with sites() as both:
        london = both.london
        await both.set_filter("kv")
        london.replication.amend_filters = None  # as after a restore
        await london.ask("delete", "sys/mounts/kv")
        await london.enable_kv("kv", "new-kv")
        assert not await both.received() & {"kv/", "new-kv/"}
        await london.filters.step()
        assert await both.received() & {"kv/", "new-kv/"} == {"new-kv/"}


@virtual
async def test_creating_and_removing_mounts_and_namespaces_starts_no_copy() -> None:
    async with sites() as both:
        london, rome = both.london, both.rome
        await both.set_filter("a", "kv")
        rules = london.replication.state_tracker.filters["rome"]
        with structlog.testing.capture_logs() as logged:
            await london.ask("update", "sys/namespaces/a/new")
            await london.ask("update", "sys/namespaces/d")
            await london.enable_kv("a/new/kv", "d/kv")
            await rome.enable_kv("own-kv")
            assert await both.received() == {"x-kv/", "c/kv/", "d/kv/", "own-kv/"}
            prefixes = await both.prefixes()
            rome.cluster.disconnect(london.cluster)
            for path in ("sys/namespaces/d", "sys/mounts/own-kv", "a/sys/namespaces/new"):
                await london.ask("delete", path)
            await run_due_work(london.housekeeper())
            await london.filters.step()
            rome.cluster.reconnect(london.cluster)
            await both.received()
            assert not both.stored_at_rome(prefixes["d/"]), "the deletions reach a secondary that was behind"
            assert not both.stored_at_rome(prefixes["own-kv/"])
            await asyncio.sleep(2)  # virtual time: rome reports
            await london.filters.step()
            await both.received()
        assert london.replication.state_tracker.filters["rome"].within == rules.within
        assert not count_copies(logged)


async def read_outcome(served: ServedCluster, path: str) -> str:
    try:
        await served.ask("read", path)
    except (FailedPrecondition, NotFound, Unavailable) as error:
        return type(error).__name__
    return "found"


@virtual
async def test_a_change_of_the_filter_interrupts_only_the_mounts_that_it_adds_or_removes() -> None:
    async with sites() as both:
        london, rome = both.london, both.rome
        outcomes: dict[str, set[str]] = {"kv": set(), "x-kv": set(), "a/b/kv": set()}

        async def read_all_the_time() -> None:
            while True:
                for mount, seen in outcomes.items():
                    seen.add(await read_outcome(rome, f"{mount}/data/x"))
                await asyncio.sleep(0.002)

        reading = asyncio.ensure_future(read_all_the_time())
        for paths, missing in [(["kv"], {"kv/"}), (["a"], {"a/kv/", "a/x-kv/", "a/b/kv/"}), ([], set())]:
            await london.filters.set("rome", paths)
            await london.ask("update", "x-kv/data/x", {"data": {"a": 2}})
            await london.ask("update", "kv/data/x", {"data": {"a": 2}})
            assert await both.received() == set(MOUNTS) - missing
        assert not reading.done()
        reading.cancel()
        interrupted = {"found", "Unavailable"}
        assert outcomes == {
            "x-kv": {"found"},
            "kv": interrupted | {"NotFound"},  # unlike a node, this rig does not ask the primary about the mount
            "a/b/kv": interrupted | {"FailedPrecondition"},
        }
        shared = [list(one.cluster.raft.state.stored_after(b"s")) for one in (london, rome)]
        assert shared[0] == shared[1]


@virtual
async def test_a_change_of_the_filter_is_rolled_back_if_the_primary_is_lost_meanwhile() -> None:
    async with sites() as both:
        london, rome = both.london, both.rome
        await both.set_filter("kv", "c")
        before = list(rome.cluster.raft.state.stored_after(b"s"))

        def disconnect_during_the_copy(*_applied: object) -> None:
            if not rome.replication.state_tracker.whole:
                rome.cluster.disconnect(london.cluster)

        unsubscribe = rome.cluster.raft.subscribe(disconnect_during_the_copy)
        await london.filters.set("rome", ["a"])
        await until(lambda: not rome.replication.state_tracker.whole, "rome applies the change")
        unsubscribe()
        assert [await read_outcome(rome, f"{mount}/data/x") for mount in ("x-kv", "kv")] == ["found", "Unavailable"]
        with pytest.raises(Unavailable, match="receiving a copy"):
            await rome.ask("update", "x-kv/data/y", {"data": {"a": 1}})
        await until(lambda: rome.replication.state_tracker.whole, "rome rolls back")
        assert list(rome.cluster.raft.state.stored_after(b"s")) == before
        rome.cluster.reconnect(london.cluster)
        assert await both.received() == {"kv/", "x-kv/", "c/kv/"}


@virtual
async def test_primary_rejects_writes_to_filtered_data() -> None:
    async with sites() as both:
        london, rome = both.london, both.rome
        await london.enable_kv("gone")
        await both.set_filter("kv", "c/kv", "a/b", "gone")
        await london.ask("delete", "sys/mounts/gone")
        await both.received()
        before = await both.prefixes()
        for operation, path, data in [
            ("delete", "sys/mounts/kv", {}),
            ("update", "sys/mounts/kv/tune", {"description": "changed"}),
            ("update", "sys/remount", {"from": "kv", "to": "elsewhere"}),
            ("update", "sys/remount", {"from": "x-kv", "to": "gone"}),
            ("update", "sys/mounts/gone", KV),
            ("delete", "sys/namespaces/c", {}),
            ("update", "kv/data/y", {"data": {"a": 1}}),
        ]:
            with pytest.raises(FailedPrecondition, match="paths filter"):
                await rome.ask(operation, path, data)
        rome.set_role(dataclasses.replace(rome.role, primary=rome.replication.shared_writes))
        with pytest.raises(FailedPrecondition, match="paths filter"):
            await rome.ask("delete", "kv/metadata/x")  # changes nothing in rome's copy
        await rome.ask("delete", "x-kv/metadata/missing")
        assert await both.prefixes() == before
        await rome.ask("delete", "sys/mounts/x-kv")
        await rome.ask("update", "sys/namespaces/d")
        assert {"x-kv/", "d/"} & (await both.prefixes()).keys() == {"d/"}


@virtual
async def test_a_write_from_an_outdated_copy_is_evaluated_again_instead_of_blamed_on_the_filter() -> None:
    async with sites() as both:
        london, rome = both.london, both.rome
        await both.set_filter("kv")
        rome.before_write(lambda: london.ask("update", "sys/namespaces/d"))
        await rome.ask("update", "sys/namespaces/e")
        assert {"d/", "e/"} <= (await both.prefixes()).keys()


@virtual
async def test_a_filter_outlives_revocation_new_tokens_and_failover() -> None:
    async with sites("paris") as both:
        london, (paris,) = both.london, both.others
        transitions = london.replication.transitions
        await both.set_filter("kv")
        chosen = transitions.filter_of("rome")
        await transitions.revoke("rome")
        for name in ("rome", "rome", "other"):
            await transitions.invite(name, ttl_s=1, mode=Mode.PERFORMANCE)
            await asyncio.sleep(2)
        with pytest.raises(FailedPrecondition, match="has a paths filter"):
            await transitions.invite("rome", ttl_s=1)
        await paris.follow(london.cluster)
        await asyncio.sleep(2)
        await paris.promote()
        promoted = paris.parts["a"].transitions
        secret = await promoted.invite("rome", ttl_s=60, mode=Mode.PERFORMANCE)
        assert (await promoted.admit(secret, b"", both.rome.replication.site(), Mode.PERFORMANCE)).filter == chosen


@virtual
async def test_filter_stored_by_0_2_0_is_upgraded_with_paths() -> None:
    async with sites() as both:
        london, prefix = both.london, (await both.prefixes())["kv/"]
        stored = Filter(named=(prefix,), without=(prefix,))
        await london.replication.transitions.filter("rome", stored)
        await london.filters.step()
        await london.ask("delete", "sys/mounts/kv")
        await london.enable_kv("kv")
        assert await both.received() == set(MOUNTS) - {"kv/"}


@virtual
async def test_tables_have_a_lower_limit_while_a_filter_is_set() -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("holdfast.server.replication.filter_rules.ENTRIES_MAX", 3)
        async with sites() as both:
            await both.set_filter("kv")
            for path, data in (("sys/namespaces/d", {}), ("sys/mounts/more", KV)):
                with pytest.raises(FailedPrecondition, match="with paths filters can have at most 3"):
                    await both.london.ask("update", path, data)
            await both.london.ask("update", "c/sys/mounts/more", KV)
            await both.set_filter()
            await both.london.ask("update", "sys/namespaces/d")
            with pytest.raises(FailedPrecondition, match="with paths filters can have at most 3"):
                await both.set_filter("kv")


@virtual
async def test_secondary_cannot_remove_a_protected_vault_that_it_does_not_receive() -> None:
    async with sites() as both:
        settings = {"azure_vault": True, "purge_protection": True, "recovery_window": "7d"}
        await both.london.ask("update", "c/kv/config", settings)
        for excluded, removal in (("c/kv", "c/sys/mounts/kv"), ("c/kv", "sys/namespaces/c"), ("c", "sys/namespaces/c")):
            await both.set_filter(excluded)
            with pytest.raises(FailedPrecondition, match="paths filter"):
                await both.rome.ask("delete", removal)
            await both.london.ask("read", "c/kv/data/x")
