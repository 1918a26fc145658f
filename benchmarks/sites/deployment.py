"""A loaded fleet on five nodes: two in the leader's site, two in a second site and one in a third."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager

from holdfast.benchmarks.fleet.population import Fleet
from holdfast.benchmarks.load import LoadResult, run_closed_loop, run_open_loop
from holdfast.benchmarks.servers.contract import ServerError
from holdfast.benchmarks.servers.network import Network
from holdfast.benchmarks.wire.contract import Call, Connection

NODES = 5


class Deployment:
    """seconds: the length of a short load. expiry_seconds: how long leases are issued.

    leader, far_follower: API addresses.
    """

    def __init__(
        self, fleet: Fleet, network: Network, *, round_trip_ms: float, seconds: float, expiry_seconds: float
    ) -> None:
        self.fleet = fleet
        self.cluster = fleet.cluster
        self.round_trip_ms = round_trip_ms
        self.seconds = seconds
        self.expiry_seconds = expiry_seconds
        self.leader = self.cluster.find_leader()
        nodes = sorted(self.cluster.started.cluster.nodes, key=lambda node: node.api_address != self.leader)
        self.far_follower = nodes[-1].api_address
        self._network = network
        self._sites = {node.node_id: position // 2 for position, node in enumerate(nodes)}
        network.place(self._sites, round_trip_ms)

    @contextmanager
    def without_distance(self) -> Iterator[None]:
        """Remove the delays, for a setup step."""
        self._network.place(self._sites, 0)
        yield
        self._network.place(self._sites, self.round_trip_ms)

    def at_rate(self, addresses: Sequence[str], calls: Iterable[Call], per_s: int, seconds: float) -> LoadResult:
        """Send requests at random times. Raises ServerError if one fails."""
        with self._connected(addresses, max(8, per_s // 2)) as connections:
            arrivals = self.fleet.draw_arrivals_ns(per_s, seconds)
            return _checked(run_open_loop(connections, iter(calls), iter(arrivals)))

    def saturate(self, address: str, calls: Iterable[Call], in_flight: int) -> LoadResult:
        """Keep a number of requests in flight. Raises ServerError if one fails."""
        with self._connected([address], in_flight) as connections:
            return _checked(run_closed_loop(connections, iter(calls), in_flight, self.seconds))

    @contextmanager
    def _connected(self, addresses: Sequence[str], count: int) -> Iterator[list[Connection]]:
        with ExitStack() as stack:
            connections = [stack.enter_context(closing(each)) for each in self.cluster.connect_to(addresses, count)]
            for connection in connections:
                connection.open()
            yield connections


def _checked(result: LoadResult) -> LoadResult:
    if result.failed:
        raise ServerError(f"requests failed: {dict(result.failures)}")
    return result
