"""Faults of sites: distance, and those of a cluster that replicates to a second one (`World.second_cluster`)."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from holdfast.chaos.hosts.contract import Capability, Link, LinkImpairment
from holdfast.chaos.nemesis.contract import Fault, FaultError, Injection, fault
from holdfast.chaos.world import Cluster, World
from holdfast.client.replication import promote

PROMOTION_S = 60.0


def in_second_cluster(fault: Fault) -> Fault:
    """Apply a fault to the second cluster: `in_second_cluster(kill("leader"))`."""

    def inject(world: World) -> Injection:
        return fault.inject(replace(world, cluster=second_cluster(world)))

    return Fault(f"elsewhere: {fault.name}", inject, fault.needs)


@fault("{round_trip_ms:g} ms between sites", Capability.DELAY)
def distance(world: World, round_trip_ms: float = 70.0, sites: int = 3) -> Injection:
    """Assign the present nodes to the sites in turn, and delay the traffic between sites.

    A second cluster is at one further site. Clients are near every node.
    """
    site_of = {node_id: number % sites for number, node_id in enumerate(world.cluster.nodes)}
    if world.second_cluster is not None:
        site_of |= dict.fromkeys(world.second_cluster.nodes, sites)
    links = [Link(source, target) for source in site_of for target in site_of if site_of[source] != site_of[target]]
    delay = LinkImpairment(delay_ms=round_trip_ms / 2)
    return Injection(sorted(site_of), world.links.shape(dict.fromkeys(links, delay)), {"sites": site_of})


@fault("part the sites", Capability.DROP)
def part_sites(world: World) -> Injection:
    """Partition the two clusters from each other. Clients still reach both."""
    pairs = [(here, there) for here in world.cluster.nodes for there in second_cluster(world).nodes]
    links = {link for here, there in pairs for link in (Link(here, there), Link(there, here))}
    return Injection(sorted(second_cluster(world).nodes), world.links.cut(links))


def promote_second_cluster(world: World) -> Mapping[str, Any]:
    """Promote the second cluster to primary, using its unseal key shares."""
    secondary = second_cluster(world)
    with secondary.client(timeout_s=PROMOTION_S) as client:
        promote(client, secondary.shares)
    return {}


def second_cluster(world: World) -> Cluster:
    """Return the second cluster. Raises FaultError if the run has none."""
    if world.second_cluster is None:
        raise FaultError(
            "this fault needs a second cluster; add the ReplicatedWrites workload, which creates the second cluster"
        )
    return world.second_cluster
