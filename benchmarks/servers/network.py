"""Distance between a started cluster's nodes, through the TCP relay of the chaos harness."""

import itertools
from collections.abc import Mapping

import yaml

from holdfast.benchmarks.servers.contract import ServerError
from holdfast.chaos.hosts.contract import HostError, Link, LinkImpairment, LinkState
from holdfast.chaos.hosts.proxy import ProxyHost
from holdfast.client.local import LocalCluster

WITHIN_SITE_MS = 2.0
"""The round trip between two nodes of one site."""


class Network(ProxyHost):
    """Relays the connections between nodes. Clients connect directly, as if they were in each node's site."""

    def route(self, cluster: LocalCluster) -> None:
        """Start the relay, and make the nodes advertise its ports. Call it before they start."""
        self.open([node.node_id for node in cluster.nodes])
        for node in cluster.nodes:
            endpoint = self.endpoint(node.node_id)
            node.cluster_port = endpoint.cluster_port
            node.dialled_cluster = endpoint.dialled_cluster
        for node in cluster.nodes:
            config = yaml.safe_load(node.config_file.read_text())
            config["cluster"] |= {"bind": node.cluster_bind, "advertise": node.cluster_address}
            for member in config["cluster"]["initial_members"]:
                member["cluster_address"] = cluster[member["node_id"]].cluster_address
            node.config_file.write_text(yaml.safe_dump(config))

    def place(self, sites: Mapping[str, int], round_trip_ms: float) -> None:
        """Delay each link according to the sites of its two nodes."""
        delays = {}
        for source, target in itertools.permutations(sites, 2):
            both_ways_ms = min(WITHIN_SITE_MS, round_trip_ms) if sites[source] == sites[target] else round_trip_ms
            delays[Link(source, target)] = LinkImpairment(delay_ms=both_ways_ms / 2)
        try:
            self.apply(LinkState(quality=delays))
        except HostError as error:
            raise ServerError(f"the links cannot be delayed: {error}") from error
