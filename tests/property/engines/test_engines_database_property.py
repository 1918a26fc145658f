"""Password rotation under crashes and late changes by paused nodes.

Eventually the returned password matches the database, and the engine can log in.
"""

import asyncio
from collections.abc import Sequence

from hypothesis import example, given, settings
from hypothesis import strategies as st
from support.node.crashing_consensus import Crash, CrashingConsensus
from support.node.engines import database_node, restart_node
from support.pytest_plugins.examples import examples
from support.samples.database import FakeDriver

from holdfast.core.plugin.side_effects import LATE_S, Deadline, NothingDone
from holdfast.engines.database.driver import Target
from holdfast.engines.database.drivers import Connections
from holdfast.proto.errors import FailedPrecondition, HoldfastError

CONFIG = {
    "plugin_name": "fake", "connection_url": "fake://{{username}}:{{password}}@db", "username": "admin",
    "password": "s3cr3t-first", "allowed_roles": "*",
}  # fmt: skip


class Unsteady(FakeDriver):
    """A database that checks passwords. befalls: the fault for the next change."""

    def __init__(self) -> None:
        super().__init__()
        self.befalls, self.down = "", False
        self.late: list[Sequence[str]] = []

    async def run(self, target: Target, texts: Sequence[str], until: Deadline) -> None:
        if self.down:
            raise NothingDone(FailedPrecondition("nobody is there"))
        if self.users["admin"] not in target.passwords:
            raise NothingDone(FailedPrecondition("the password is wrong"))
        befalls, self.befalls = (self.befalls, "") if texts else ("", self.befalls)
        if befalls == "late":
            self.late.append(texts)
        if befalls in ("late", "crash before"):
            raise Crash
        if befalls == "down":
            raise NothingDone(FailedPrecondition("nobody is there"))
        await super().run(target, texts, until)
        if befalls == "crash after":
            raise Crash
        if befalls == "answer lost":
            raise ConnectionResetError

    async def wake(self, stood: Sequence[Sequence[str]]) -> None:
        """Apply the delayed changes."""
        for texts in stood:
            await super().run(Target("", "", ()), texts, Deadline(60))


REQUESTS = ("static-roles/app", "rotate-role/app", "rotate-root/db")
PROPOSALS = [(number, after) for number in (0, 1) for after in (False, True)]
FAULTS = ("", "late", "crash before", "crash after", "down", "answer lost", "outage", *PROPOSALS)
"""outage: the response is lost, and the database is down until after the next request."""


@settings(max_examples=examples(60), deadline=None)
@given(st.lists(st.tuples(st.sampled_from(REQUESTS), st.sampled_from(FAULTS)), min_size=1, max_size=5))
@example([("rotate-role/app", "late"), ("rotate-role/app", "")])
@example([("rotate-root/db", "late"), ("rotate-root/db", "")])
@example([("rotate-role/app", "outage"), ("rotate-role/app", "")])
def test_returned_password_matches_database(steps: list[tuple[str, object]]) -> None:
    async def main() -> None:
        database = Unsteady()
        rig = await database_node(Connections({"fake": database}), CrashingConsensus(), db=CONFIG)
        role = {"db_name": "db", "username": "app", "rotation_period": "30d"}
        await rig.ask("update", "database/static-roles/app", role)
        for path, fault in steps:
            stood, database.late = database.late, []
            if isinstance(fault, tuple):
                rig.consensus.crash_in, rig.consensus.crash_after = fault
            else:
                database.befalls = "answer lost" if fault == "outage" else str(fault)
            try:
                await rig.ask("update", f"database/{path}", {"rotation_period": "29d"} if "static" in path else {})
            except Crash:
                rig = restart_node(rig)
            except HoldfastError:
                pass
            rig.consensus.crash_in, database.befalls, database.down = None, "", fault == "outage"
            await rig.jobs.run_periodic()
            await database.wake(stood)  # those of the step before, 40 s ago
            rig.jobs.advance(40)
            await rig.jobs.run_periodic()
        database.down = False
        for _ in range(4):
            rig.jobs.advance(LATE_S)
            await rig.jobs.run_periodic()
        assert (await rig.ask("read", "database/static-creds/app"))["password"] == database.users["app"]
        await rig.ask("update", "database/reset/db")

    asyncio.run(main())
