"""The job that stores messages cannot make a request conflict."""

from unittest import mock

from support.virtual.notified_sites import SUBSCRIPTIONS, Inbox, notified, put, subscribe
from support.virtual.simulated_sites import Site

from holdfast.core.notifications import records
from holdfast.storage.keys import KeyClass

APP = f"{SUBSCRIPTIONS}/app"


@notified()
async def test_requests_and_the_outbox_share_no_record(inbox: Inbox, site: Site) -> None:
    """So neither can make the other conflict. The outbox's own writes cause no message either."""
    consensus = site.cluster.running_node().consensus
    outbox_key = consensus.barrier().physical(records.OUTBOX)
    with mock.patch.object(consensus.raft, "propose", wraps=consensus.raft.propose) as propose:
        for name in ("app", "second"):
            await subscribe(site, name, paths=[f"secret/{name}"])
            await put(site, name)
            await site.write(APP, format="standard")
            assert len(await inbox.take()) == 1
    kinds = set()
    for (batch,), _ in propose.call_args_list:
        keys = [*(one.key for one in (*batch.puts, *batch.preconditions)), *batch.deletes]
        kinds.add(frozenset(key.startswith(outbox_key) for key in keys if not key.startswith(KeyClass.CLUSTER.value)))
    assert kinds - {frozenset()} == {frozenset([True]), frozenset([False])}
