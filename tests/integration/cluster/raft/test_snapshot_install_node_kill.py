"""A snapshot install while first all nodes and then the sender are killed.

No acknowledged write is lost, the install completes, and all replicas agree.
"""

import time

import pytest
from support.processes.fork_server import snapshots_incomplete
from support.processes.replicas import assert_all_equal
from support.processes.running import Running, assert_nothing_lost, eventually, own_cluster
from support.processes.trimmed import away_until_trimmed, events, prepare

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]

WRITES = 1200
SIZE = 24_000  # about 30 MiB in all, of which at most 16 are sent in a second
SENDER_KILLS = 4
ALL_KILLS = 3


running = own_cluster(prepare=prepare)


@pytest.mark.timeout(900)
def test_snapshot_transfer_survives_cluster_and_sender_kills(
    running: Running, capsys: pytest.CaptureFixture[str]
) -> None:
    away = away_until_trimmed(running, "large", writes=WRITES, size=SIZE)
    writers = running.writers("meanwhile", 2, timeout_s=90)
    installed = len(events(away, "snapshot_installed"))
    recovered_s: list[float] = []
    led_s: list[float] = []

    def kill_while_receiving(*, everybody: bool, receiver: bool) -> None:
        """Kill the sender, or all nodes, during a transfer. Restart all except the receiver."""
        begun = len(events(away, "snapshot_reception_begins"))
        if not away.running:
            away.start()
        eventually(lambda: len(events(away, "snapshot_reception_begins")) > begun, "a reception begins")
        sender = running.cluster[str(events(away, "snapshot_reception_begins")[-1]["sender"])]
        began_s = time.monotonic()
        victims = [node for node in running.cluster.nodes if node is not away] if everybody else [sender]
        for victim in victims:
            victim.kill()
        if receiver:
            away.kill()
        assert len(events(away, "snapshot_installed")) == installed, "it was killed in the middle"
        running.restart(victims)
        unsealed_s = time.monotonic()
        eventually(lambda: running.cluster.leader(), "somebody leads")
        recovered_s.append(time.monotonic() - began_s)
        led_s.append(time.monotonic() - unsealed_s)

    with snapshots_incomplete(away):
        for _ in range(ALL_KILLS):
            kill_while_receiving(everybody=True, receiver=True)
        for _ in range(SENDER_KILLS - 1):
            kill_while_receiving(everybody=False, receiver=True)
        kill_while_receiving(everybody=False, receiver=False)  # it continues with the next leader
    eventually(lambda: len(events(away, "snapshot_installed")) > installed, "the snapshot is installed")
    running.unseal(away)
    checked = assert_nothing_lost(running, writers)
    same = assert_all_equal(running)
    with capsys.disabled():
        failures = sum(len(writer.failures) for writer in writers)
        print(
            f"\n{SENDER_KILLS} senders and {ALL_KILLS} times everybody killed during a reception: "
            f"{checked} kept versions compared, {failures} errors reached a writer, {same.records} records are the "
            f"same on every node; somebody leads after the last unseal: max {max(led_s):.2f} s; killed until "
            f"processes were started, unsealed and led: max {max(recovered_s):.2f} s; each: "
            + " ".join(f"{took:.2f}" for took in recovered_s)
        )
    assert checked
    assert {path.name for path in away.data_dir.glob("state.*")} <= {"state.replaced"}
