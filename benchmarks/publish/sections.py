"""The table of published benchmarks, in the order in which they run."""

from dataclasses import dataclass

from holdfast.benchmarks.fleet.parts import PARTS

PLUGIN = "build/bench-plugin"
"""The program in tests/plugins, which `make bench-results` builds."""


@dataclass(frozen=True, kw_only=True)
class Section:
    """One run of `holdfast-bench`, and its place in the pages."""

    name: str
    title: str
    command: str
    """The arguments of `holdfast-bench`."""
    trial: str
    """More arguments, which shrink the run to a test of the benchmark itself."""
    minutes: float
    """The approximate duration on two fast cores."""
    method: str
    """What the command and the tables do not say. It contains no figure."""


def _fleet(part: str, *, minutes: float, method: str, options: str = "") -> Section:
    return Section(
        name=part,
        title=PARTS[part].title,
        command=f"fleet --part {part} {options}".strip(),
        trial="--tokens 20 --policies 4 --secrets 12 --names 30 --rounds 1 --seconds 0.1 --in-flight 10",
        minutes=minutes,
        method=method,
    )


HEADLINE = _fleet(
    "main",
    minutes=12,
    method="The headline figures. The fixed rates that have a single round are for the plot.",
)
FOOTPRINT = Section(
    name="footprint",
    title="A small team's nodes",
    command="footprint --seconds 10",
    trial="--seconds 0.3",
    minutes=1.6,
    method="",
)
"""Its figures are in the manual's page on sizing, instead of the measurements file."""

SECTIONS = (
    HEADLINE,
    _fleet(
        "release",
        minutes=13,
        method="Both releases get the same requests. A sequential writer waits for each response, as Terraform does.",
    ),
    _fleet(
        "requests",
        options=f"--plugin {PLUGIN}",
        minutes=6.9,
        method=(
            "This fleet is smaller than the headline's, so its memory figures differ, and fewer instances take part in"
            " the cold start. Python calls are counted on a separate cluster."
        ),
    ),
    _fleet(
        "sizing",
        minutes=1.6,
        method=(
            "The costs that [capacity planning](../docs/operations/sizing.md#capacity-planning) uses. The workers"
            " share the machine's cores, so the run shows their CPU time, and not how throughput scales."
        ),
    ),
    FOOTPRINT,
    Section(
        name="sites",
        title="Five nodes in three sites",
        command=(
            "sites round-trips mix secret-ids wrapped-reads expiry --round-trip-ms 70 --tokens 1500 --expiry-seconds 30"
        ),
        trial="--tokens 50 --seconds 0.3 --expiry-seconds 1",
        minutes=3.6,
        method=(
            "Two nodes are in the leader's site, two in a second and one in a third, with TLS, a file audit device and"
            " Vault mode. A relay delays their links. The servers run one after the other. A lease's lateness counts"
            " from its request, so it includes the commit. The cases `watches` and `revocation`, with their targets,"
            " are not published."
        ),
    ),
    Section(
        name="isolation",
        title="Isolation",
        command="isolation outage noisy-tenant rollout --seconds 10 --pods 1000",
        trial="--nodes 1 --seconds 1 --pods 20",
        minutes=4.1,
        method=(
            "Each case has a new cluster of three nodes, and an open loop. The case `goodput`, with its target for the"
            " recovery from overload, is not published: a load generator on the same machine cannot send its load."
        ),
    ),
    Section(
        name="scale",
        title="One node with 500,000 secrets",
        command="scale --secrets 500000 --nodes 1 --seconds 1",
        trial="--secrets 11000 --seconds 0.1",
        minutes=4,
        method=(
            "The targets for p95 are ratios to the small store. Few of the secrets are read, so the memory does not"
            " include a full cache."
        ),
    ),
    Section(
        name="audit-search",
        title="Audit search",
        command="audit-search --entries 1000000 --rounds 3",
        trial="--entries 1000 --nodes 1 --rounds 1",
        minutes=1.3,
        method=(
            "Real reads write the log on three nodes, and the page cache holds it. A query with counts scans the whole"
            " log. The figures are medians, and a query's CPU time is that of all nodes."
        ),
    ),
    Section(
        name="replication",
        title="Replication",
        command="replication --secrets 30000 --at-once 64 --failovers 3",
        trial="--secrets 1000 --nodes 1 --failovers 1",
        minutes=1.2,
        method=(
            "Two clusters of three nodes share the machine, without distance. The figures for writes are the best of"
            " five samples. A failover kills all nodes of the primary, and promotes the secondary at once."
            " Replication is asynchronous, so the last acknowledged writes can be lost."
        ),
    ),
    Section(
        name="notifications",
        title="Notifications",
        command="notifications --subscriptions 100 --rate 50 --seconds 10",
        trial="--subscriptions 5 --seconds 0.5",
        minutes=0.7,
        method=(
            "Three nodes send webhooks over TLS on loopback. Each subscription has its own owner, policy and secret. A"
            " commit counts from the write's response, and its message can arrive before that. Then all subscriptions"
            " select each write: first while they are paused, and then while they deliver that backlog."
        ),
    ),
    Section(
        name="stalls",
        title="Event loop stalls",
        command="stalls --rounds 2",
        trial="--rounds 1 --only numbers",
        minutes=1.2,
        method=(
            "The most expensive known requests go to three Holdfast nodes with a file audit device. A prefix such as"
            " *Vault* names the API of the request, and not another server. Each row has the stall in"
            " milliseconds when the leader gets the request, and when a follower does. A stall is the CPU time of the"
            " node's process, which is an upper bound because it includes other threads. The figures are for one"
            " request: the stalls of concurrent requests add up."
        ),
    ),
)
