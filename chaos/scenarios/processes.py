"""Process scenarios: kills, pauses, restarts, resource exhaustion and clock skew."""

from holdfast.chaos.checkers.availability import ServesThrough
from holdfast.chaos.checkers.simple import NothingDestroyed, RevokedStaysRevoked
from holdfast.chaos.checkers.standard import safe
from holdfast.chaos.nemesis.client_machines import suspended_client
from holdfast.chaos.nemesis.clocks import drifting_clock, prepare_clocks, wrong_clock
from holdfast.chaos.nemesis.membership import step_down
from holdfast.chaos.nemesis.processes import kill, lose, pause, rolling_restart
from holdfast.chaos.nemesis.resource_limits import few_files, little_memory
from holdfast.chaos.scenario import Scenario, at
from holdfast.chaos.workload.registers import Registers
from holdfast.chaos.workload.retention import Retention
from holdfast.chaos.workload.tokens import Tokens

GONE = lose("minority")

SCENARIOS = [
    Scenario(
        name="kill-leader",
        summary="The leader is killed (SIGKILL) three times, and restarted after a few seconds each time.",
        timeline=[
            at(3, kill("leader"), until=7),
            at(11, kill("leader"), until=15),
            at(19, kill("leader"), until=23),
        ],
        duration_s=26,
        invariants=safe(within_s=15),
    ),
    Scenario(
        name="kill-majority",
        summary="A majority of the nodes is killed simultaneously, twice, while the log is trimmed.",
        nodes=5,
        workload=[Registers(clients=8)],
        timeline=[at(4, kill("majority"), until=8), at(14, kill("majority"), until=18)],
        duration_s=24,
        node_config={"raft": {"log_tail": 100}},
    ),
    Scenario(
        name="kill-all-while-trimming",
        summary="All nodes are killed simultaneously, three times, while each of them trims its log every hundred"
        " entries.",
        workload=[Registers(clients=8, reads=0.2)],
        timeline=[at(4, kill("all"), until=5), at(13, kill("all"), until=14), at(22, kill("all"), until=23)],
        duration_s=32,
        node_config={"raft": {"log_tail": 100}},
    ),
    # The two lost nodes remain members while the log is trimmed.
    Scenario(
        name="dead-minority",
        summary="Two of five nodes are lost permanently; the rest keep serving through a kill and a leader change.",
        nodes=5,
        timeline=[at(3, GONE), at(8, step_down()), at(12, kill("leader"), until=14), at(24, step_down())],
        duration_s=28,
        node_config={"raft": {"log_tail": 100}},
        invariants=safe(ServesThrough(GONE.name, within_s=5, pause_s=15)),  # no quorum while the killed node is down
    ),
    # The old leader receives reads as soon as it resumes.
    Scenario(
        name="pause-the-leader",
        summary="The leader is paused for longer than its lease and the quorum loss grace period, then resumed.",
        workload=[Registers(reads=0.7, clients=8)],
        timeline=[at(3, pause("leader"), until=5), at(9, pause("leader"), until=16), at(20, pause("leader"), until=21)],
        duration_s=24,
        node_config={"seal": {"quorum_loss_grace": "3s"}},
    ),
    # A resumed node must serve nothing until it has rechecked its state.
    Scenario(
        name="pause-all",
        summary="All nodes are paused for longer than the quorum loss grace period, as when a host is suspended.",
        workload=[Registers(reads=0.7)],
        timeline=[at(3, pause("all"), until=9)],
        duration_s=14,
        node_config={"seal": {"quorum_loss_grace": "2s"}},
    ),
    # The other nodes keep serving throughout.
    Scenario(
        name="rolling-restart",
        summary="Every node is restarted in turn under load, as in an upgrade.",
        timeline=[at(3, rolling_restart())],
        duration_s=30,
        node_config={"seal": {"on_quorum_return": "peers"}},
    ),
    Scenario(
        name="step-down-storm",
        summary="Leadership is transferred repeatedly under load.",
        workload=[Registers(clients=8), Tokens()],
        timeline=[at(second, step_down()) for second in range(2, 22, 2)],
        duration_s=24,
        invariants=safe(RevokedStaysRevoked()),
    ),
    Scenario(
        name="few-files-and-little-memory",
        summary="A follower runs out of file descriptors, then runs low on memory.",
        timeline=[at(3, few_files("follower"), until=11), at(14, little_memory("follower"), until=20)],
        duration_s=26,
        expected_exit_codes=frozenset({70, -6}),
        invariants=safe(may_end=None),
    ),
    Scenario(
        name="clock-an-hour-ahead",
        summary="The leader's clock jumps an hour ahead, then a follower's an hour back, and all drift.",
        workload=[Registers(), Tokens()],
        setup=[prepare_clocks],
        timeline=[
            at(3, wrong_clock("leader", 3600), until=10),
            at(12, wrong_clock("follower", -3600), until=18),
            at(19, drifting_clock("all", 20_000), until=25),
        ],
        duration_s=28,
        invariants=safe(RevokedStaysRevoked()),
    ),
    Scenario(
        name="clock-ten-days-ahead",
        summary="The leader's clock jumps ten days ahead, and later its successor's. Nothing expires or is purged.",
        workload=[Registers(clients=2, rate=5), Retention()],
        setup=[prepare_clocks],
        timeline=[
            at(3, wrong_clock("leader", 10 * 86_400), until=20),
            at(14, step_down()),
            at(25, wrong_clock("leader", 10 * 86_400), until=40),
        ],
        duration_s=44,
        invariants=safe(NothingDestroyed()),
    ),
    # The cluster deduplicates a write for two minutes. By the time this client resumes, every node has restarted and
    # another client has written. The old write must not be applied again.
    Scenario(
        name="suspended-client",
        summary="A client is suspended during a write, until the cluster's deduplication record has expired.",
        workload=[
            Registers(clients=2, rate=5),
            Registers(1, clients=1, rate=4, reads=1, prefix="asleep", name="readers"),
        ],
        timeline=[at(1, suspended_client("asleep/r0"), until=128), at(3, rolling_restart())],
        duration_s=130,
    ),
]
