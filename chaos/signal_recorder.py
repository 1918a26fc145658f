"""Records what a load balancer, a new client and Prometheus see of each node, including those of a second cluster."""

import threading
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from http import HTTPStatus
from http.client import HTTPException

from holdfast.chaos import alert_rules
from holdfast.chaos.checkers.alerts import SCRAPES
from holdfast.chaos.checkers.signals import PROBE, SIGNALS, Read
from holdfast.chaos.metrics import scrape
from holdfast.chaos.vault_http import HttpError, VaultConnection
from holdfast.chaos.world import Node, World
from holdfast.client import errors

INTERVAL_S = 1.0
TIMEOUT_S = 3.0

DR_SECONDARY_STATUS = 472


class SignalRecorder:
    """Probes and scrapes each node in separate threads, so that a node that hangs delays no other."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._metric_names = alert_rules.metric_names()
        self._scrapes = world.facts.setdefault(SCRAPES, [])

    def run(self, stop: threading.Event) -> None:
        """Record until `stop` is set."""
        threads: dict[tuple[str, object], threading.Thread] = {}
        while not stop.is_set():
            for cluster in filter(None, [self._world.cluster, self._world.second_cluster]):
                site = replace(self._world, cluster=cluster)
                for node in cluster.nodes.values():
                    for record in (self._record_probe, self._record_scrape):
                        if (node.node_id, record) not in threads:
                            thread = threading.Thread(target=_repeat, args=(record, site, node, stop), daemon=True)
                            threads[node.node_id, record] = thread
                            thread.start()
            stop.wait(INTERVAL_S)
        for thread in threads.values():
            thread.join()

    def _record_probe(self, site: World, node: Node) -> None:
        # Both requests share a new connection: they reach the same process, and in time every worker is probed.
        with closing(VaultConnection(node.api_address, site.cluster.ca_file, TIMEOUT_S)) as connection:
            ready, reason = _check_health(connection)
            read = _read(connection, site.cluster.token)
        value = {"ready": ready, "reason": reason, "read": read.value}
        site.history.note(SIGNALS, PROBE, node=node.node_id, value=value)

    def _record_scrape(self, site: World, node: Node) -> None:
        try:
            page = scrape(site, node)
        except OSError, HTTPException:
            samples = {"up": 0.0}
        else:
            samples = {key: value for key, value in page.items() if key.partition("{")[0] in self._metric_names}
            samples["up"] = 1.0
        job = "first" if site.cluster is self._world.cluster else "second"
        self._scrapes.append(
            alert_rules.Scrape(site.history.elapsed_s(), site.clock.wall_s(), job, node.node_id, samples)
        )


def _repeat(record: Callable[[World, Node], None], site: World, node: Node, stop: threading.Event) -> None:
    while node.node_id in site.cluster.nodes and not stop.is_set():
        record(site, node)
        stop.wait(INTERVAL_S)


def _check_health(connection: VaultConnection) -> tuple[bool, str]:
    """Return whether the node passes a load balancer's check and, if not, why."""
    try:
        connection.request("sys/health?standbyok=true", "")
    except HttpError as error:
        if error.status == DR_SECONDARY_STATUS:
            return True, "dr_secondary"
        return False, error.body.get("reason") or error.body.get("state") or str(error)
    except OSError, HTTPException:
        return False, "no response"
    return True, ""


def _read(connection: VaultConnection, token: str) -> Read:
    try:
        connection.request("auth/token/lookup-self", token)
    except HttpError as error:
        return Read.DENIED if error.status in (HTTPStatus.FORBIDDEN, HTTPStatus.TOO_MANY_REQUESTS) else Read.FAILED
    except TimeoutError:
        return Read.TIMED_OUT
    except OSError, HTTPException, errors.NotFound:
        return Read.FAILED
    return Read.SERVED
