"""Whatever crashes between the intent, the act and its record, and whenever a node that stood still acts: nothing is
made outside without a lease that has it undone, and no lease is given for what is not there."""

import asyncio

from hypothesis import given, settings
from hypothesis import strategies as st
from support.accounts import AccountsEngine, Outside
from support.core_node import CoreNode
from support.crashing_consensus import Crash, CrashingConsensus
from support.examples import examples
from support.node.engines import restart_node
from support.node.leases import issue_lease, lease_node

from holdfast.common import json_codec
from holdfast.core.leases import store
from holdfast.core.leases.expiration_manager import GRACE_S
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.leases.times import SLOT_S
from holdfast.core.plugin.side_effects import CONFIRMED_S, LATE_S
from holdfast.proto.errors import HoldfastError
from holdfast.storage.transaction import Transaction

PROPOSALS = [(number, after) for number in (0, 1) for after in (False, True)]
"""The intent's and the record's: the process dies before it takes effect, or after."""

STEPS = st.sampled_from(["", "crash before", "crash after", "late", "failed", "refused", *PROPOSALS])

WOKEN_S = st.sampled_from([LATE_S - 1, LATE_S - 15, CONFIRMED_S, 0])
"""After how many seconds the leader has done its work, and what stood still acts: after its first undoing, mostly."""


@settings(max_examples=examples(60), deadline=None)
@given(st.lists(st.tuples(STEPS, WOKEN_S), min_size=1, max_size=4))
def test_external_credentials_and_leases_correspond(lives: list[tuple[object, int]]) -> None:
    async def main() -> None:
        outside = Outside()
        rig = await lease_node(AccountsEngine(outside), CrashingConsensus(), ttl="1h", max_ttl="2h")
        answered = set()
        for befalls, woken_s in lives:
            if isinstance(befalls, tuple):
                rig.consensus.crash_in, rig.consensus.crash_after = befalls
            else:
                outside.befalls = str(befalls)
            try:
                response = await issue_lease(rig)
                answered.add(response.data["number"])
                assert response.lease_duration_s == 3600
            except Crash:
                rig = restart_node(rig)
            except HoldfastError:
                pass
            rig.consensus.crash_in = None
            await rig.jobs.expire_leases()  # the grace of a new leader begins
            await everything_has_a_lease(rig, outside)
            rig.jobs.advance(woken_s)
            await rig.jobs.expire_leases()
            outside.wake()
            await everything_has_a_lease(rig, outside)
        rig.jobs.advance(LATE_S + GRACE_S + 2 * SLOT_S)
        await rig.jobs.expire_leases()
        assert answered <= outside.accounts, "a lease was given for what is not there"
        assert outside.accounts == await leased(rig), "something is left outside, or a lease for nothing"

    asyncio.run(main())


async def everything_has_a_lease(rig: CoreNode, outside: Outside) -> None:
    assert outside.accounts <= await leased(rig), "something was made that no lease will have undone"


async def leased(rig: CoreNode) -> set[str]:
    """The accounts that leases stand for, ended ones among them while they are taken back."""
    view = Transaction(rig.consensus, rig.barrier).view(LEASES_PREFIX)
    entries = [await store.load(view, f"lease/creds/r/{name}") for name in await view.list("entry/lease/creds/r")]
    return {json_codec.loads(entry.private)["number"] for entry in entries if entry is not None}
