"""Side effects under crashes between the intent, the external call and its record, and under late calls.

Every external credential has a lease that revokes it, and every issued lease has a credential.
"""

import asyncio

from hypothesis import given, settings
from hypothesis import strategies as st
from support.node.core_node import CoreNode
from support.node.crashing_consensus import Crash, CrashingConsensus
from support.node.engines import restart_node
from support.node.leases import issue_lease, lease_node
from support.pytest_plugins.examples import examples
from support.sample_plugins.accounts import AccountsEngine, Outside

from holdfast.common import json_codec
from holdfast.core.leases import store
from holdfast.core.leases.expiration_manager import GRACE_S
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.leases.times import SLOT_S
from holdfast.core.plugin.side_effects import CONFIRMED_S, LATE_S
from holdfast.proto.errors import HoldfastError
from holdfast.storage.transaction import Transaction

PROPOSALS = [(number, after) for number in (0, 1) for after in (False, True)]
"""The crash points: before and after the proposals of the intent and of the record."""

STEPS = st.sampled_from(["", "crash before", "crash after", "late", "failed", "refused", *PROPOSALS])

WOKEN_S = st.sampled_from([LATE_S - 1, LATE_S - 15, CONFIRMED_S, 0])
"""The delay until the leader has done its work and the paused call resumes, usually after its first rollback."""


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
            await rig.jobs.expire_leases()  # starts the new leader's grace period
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
    """Return the accounts that have leases, including those whose revocation is in progress."""
    view = Transaction(rig.consensus, rig.barrier).view(LEASES_PREFIX)
    entries = [await store.load(view, f"lease/creds/r/{name}") for name in await view.list("entry/lease/creds/r")]
    return {json_codec.loads(entry.private)["number"] for entry in entries if entry is not None}
