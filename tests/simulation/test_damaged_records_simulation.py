"""Removes and garbles each record of a populated cluster in turn, and runs the requests and jobs that read it."""

import asyncio
import re
import traceback
from collections import Counter
from contextlib import suppress
from dataclasses import replace

import pytest
from support.sample_plugins.damaging_engine import GARBAGE
from support.virtual.races.run import AREAS, run_case
from support.virtual.races.script import record
from support.virtual.races.world import Place, State, World
from support.virtual.replication_sim.environment import Violation
from support.virtual.simulated_sites import DR, Site, run_sites

from holdfast.proto.errors import Fatal, HoldfastError, Inconsistent
from holdfast.storage.bad_records import BadRecord
from holdfast.storage.batch import Batch

IN_CI = ("kv", "transform", "pki-revocation", "auth-cert", "tokens", "import")

RESTRICTIONS = re.compile(r"/mount/[^/]+/(policy|taken|revoked)/")
"""Resource policies and lists of revoked certificates. A request that needs one must notice its loss."""

CA_SUMMARY = re.compile(r"(.+)/revoked/([0-9a-f]{32})")

READERS_MAX = 6
"""How many of the requests and jobs that read a record meet it damaged."""

LATER_S = 40 * 86_400


class Damage:
    """Runs an area's requests and jobs on damaged states, and collects what is wrong."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.node = world.leader.running_node()
        self.problems: dict[str, str] = {}
        self.reported = world.inconsistencies
        self.readers = Counter()

    async def check_reads(self, state: State, subject, *, was_rejected: bool = False) -> None:
        records = state.records[self.world.leader]
        await self.world.restore(state)
        reads = self.world.interleaver.begin({})
        await self.run(subject)
        for key in dict.fromkeys(read.key for read in reads):
            if key in records and self.readers[key, isinstance(subject, str)] < READERS_MAX:
                self.readers[key, isinstance(subject, str)] += 1
                await self.check_record(state, key, subject, was_rejected=was_rejected)

    async def check_record(self, state: State, key: bytes, subject, *, was_rejected: bool = False) -> None:
        world = self.world
        path = "/".join(world._decrypt_path(world.leader, key))
        others = {other: value for other, value in state.records[world.leader].items() if other != key}
        is_empty = self.summarizes_no_revocation(path, others)
        for how, content in (("removed", None), ("garbled", GARBAGE), ("replaced by text", b"some text")):
            if content is None and is_empty:
                continue
            damaged = {} if content is None else {key: self.node.consensus.barrier().encrypt(key, content)}
            await world.restore(replace(state, records={world.leader: others | damaged}))
            self.reported.clear()
            problems = self.judge(await self.run(subject), path, is_garbled=bool(damaged), was_rejected=was_rejected)
            for problem in (*problems, *world.trace.violations):
                self.problems.setdefault(problem, f"{path} {how}; {subject}")
            world.trace.violations.clear()
            world.trace.lines.clear()
            world.counts["reports"] += len(self.reported)
            self.reported.clear()

    def summarizes_no_revocation(self, path: str, others: dict[bytes, bytes]) -> bool:
        """Return whether a record is the summary of a CA without a page, so that no revocation is lost with it."""
        if not (summary := CA_SUMMARY.fullmatch(path)):
            return False
        paths = ("/".join(self.world._decrypt_path(self.world.leader, key)) for key in others)
        return not any(other.startswith(summary.expand(r"\1/taken/\2/")) for other in paths)

    async def run(self, subject):
        try:
            if isinstance(subject, str):
                return await self.world.run_job(subject)
            return await self.world.send(subject, self.world.leader)
        except Violation as violation:
            return violation.__cause__ or violation
        except Exception as error:  # noqa: BLE001 - judged by the caller
            return error

    def judge(self, outcome, path: str, *, is_garbled: bool, was_rejected: bool):
        if isinstance(outcome, Exception) and (isinstance(outcome, Fatal) or not isinstance(outcome, HoldfastError)):
            frame = traceback.extract_tb(outcome.__traceback__)[-1]
            yield f"{type(outcome).__name__} at {frame.filename}:{frame.lineno}"
        if isinstance(outcome, Inconsistent) and not self.reported:
            yield f"no report of {outcome}"
        for found in self.reported:
            if (found.unusable if is_garbled else found.missing) != path:
                yield f"{found.problem}: the report names {found.path!r}"
        if RESTRICTIONS.search(path) and outcome is not None and not self.reported:
            yield f"{path} is taken for absent"
        if is_garbled and was_rejected and not isinstance(outcome, Exception):
            yield f"an unreadable {path} lifts a rejection"


async def damage_each_record(world: World) -> None:
    recordings = await record(world, world.area.script)
    damage = Damage(world)
    for one in sorted(recordings, key=lambda one: not isinstance(one.outcome, HoldfastError)):
        await damage.check_reads(one.before, one.step, was_rejected=isinstance(one.outcome, HoldfastError))
    fullest = max((one.after for one in recordings), key=lambda state: len(state.records[world.leader]))
    for job in world.jobs:
        await damage.check_reads(replace(fullest, now_s=fullest.now_s + LATER_S), job)
    for key in fullest.records[world.leader].keys() - {key for key, _ in damage.readers}:
        await damage.check_record(fullest, key, "housekeeping")
    if damage.problems:
        raise Violation("\n".join(f"{problem} ({case})" for problem, case in damage.problems.items()))


@pytest.mark.parametrize(
    "area", [pytest.param(area, marks=pytest.mark.slow if area in IN_CI else pytest.mark.exhaustive) for area in AREAS]
)
def test_damaged_record_fails_closed_and_is_named_by_its_report(area):
    assert set(IN_CI) <= AREAS.keys()
    result = run_case(area, Place.LEADER, 1, damage_each_record)
    if result.violation:
        pytest.fail(result.violation, pytrace=False)
    assert result.counts["reports"]


async def populate(site: Site) -> list[bytes]:
    await site.put("first")
    await site.enable_audit("first")
    await site.write(f"{DR}/primary/enable")
    await site.write("sys/rotate")
    await site.operation_token()
    await asyncio.sleep(5)
    return [key for key, _ in site.cluster.state.stored_after(b"")]


@pytest.mark.slow
def test_node_restarts_without_any_one_record_or_names_a_fatal_cause():
    async def test(site: Site):
        cluster = site.cluster
        keys = await populate(site)
        cluster.crash()
        await cluster.wait_until_stopped()
        disks = cluster.journal, cluster.home
        fatal = {}
        for key in keys:
            cluster.journal, cluster.home = (disk.crash(unsynced_kept=0) for disk in disks)
            cluster.report_fatal = lambda error, key=key: fatal.setdefault(key, error)
            await cluster.start()
            await cluster.unseal()
            await cluster.run(cluster.running_node().consensus.raft.propose(Batch(deletes=(key,)), timeout_s=5))
            await asyncio.sleep(3)
            cluster.crash()
            with suppress(HoldfastError):
                await cluster.start()
                await cluster.unseal()
                await asyncio.sleep(3)
                await site.get()
                await site.put("second")
            cluster.crash()
            await cluster.wait_until_stopped()
        assert not any(isinstance(error, BadRecord) for error in fatal.values())
        assert {key[3:]: "missing" in error.message for key, error in fatal.items()} == {
            b"keyring": True,
            b"seal/shamir": True,
        }

    run_sites(test, 1)
