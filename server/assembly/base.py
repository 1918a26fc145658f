"""The first part of a node: its clocks, plugins, stores, metrics and peer network."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import holdfast
from holdfast.cluster.clock import ClusterClock
from holdfast.cluster.fail_stop import fail_stop
from holdfast.cluster.hsm.processes import Hsm
from holdfast.cluster.peer.network import PeerNetwork
from holdfast.cluster.runtime import Runtime
from holdfast.core.outbound.resources import resources
from holdfast.core.plugin.internal.catalog import Plugin
from holdfast.core.plugin_host.plugin_host import PluginHost
from holdfast.gateways.common.interceptor import Interceptor
from holdfast.proto.errors import Fatal
from holdfast.server.assembly.client_app import build_interceptor
from holdfast.server.assembly.host import Host, Stores
from holdfast.server.assembly.later import Later
from holdfast.server.audit.settings import OwnPaths, own_paths
from holdfast.server.certificates.reload import Certificates
from holdfast.server.clock.purge_hold import PurgeHold
from holdfast.server.config import (
    NodeConfig,
)
from holdfast.server.configuration import binary_plugins
from holdfast.server.telemetry.metrics import Metrics
from holdfast.server.workers.supervisor import Supervisor
from holdfast.storage.inconsistency import Inconsistency


@dataclass(frozen=True, kw_only=True)
class BaseParts:
    """What every later part may use."""

    config: NodeConfig
    config_file: Path | None
    """The node.yaml that `config` was read from."""
    data_dir: Path
    own_paths: OwnPaths
    local_runtime: Runtime
    """Has this machine's wall clock, for what is compared with TLS certificates, files and other machines."""
    clock: ClusterClock
    runtime: Runtime
    """Has the cluster's time."""
    hsm: Hsm | None
    plugin_host: PluginHost
    plugins: Sequence[Plugin]
    purge_hold: PurgeHold
    stores: Stores
    metrics: Metrics
    workers: Supervisor
    interceptor: Interceptor
    certificates: Certificates
    network: PeerNetwork


def build_base(
    config: NodeConfig,
    config_file: Path | None,
    host_runtime: Runtime,
    host: Host,
    later: Later,
    on_fatal: Callable[[Fatal], None],
) -> BaseParts:
    """Load the plugins and open the stores. Raises ConfigError, or Fatal if the stored data is corrupt."""

    def on_inconsistent(found: Inconsistency) -> None:
        later.leader.inconsistencies.report(found)

    local_runtime = replace(
        host_runtime, on_fatal=fail_stop(on_fatal, on_inconsistent), on_inconsistent=on_inconsistent
    )
    clock = ClusterClock(local_runtime)
    runtime = replace(
        clock.runtime,
        list_unconfirmed_steps=lambda: later.consensus.clock_sync.list_unconfirmed_steps(),
        explain_purge_hold=lambda: later.consensus.clock_sync.explain_hold(),
    )
    paths = own_paths(config, config_file)
    data_dir = Path(config.data_dir)
    hsm = None if config.hsm is None else Hsm(config.hsm, memory=data_dir / "refused-hsm-pin.json")
    plugin_host = PluginHost(
        binary_plugins.settings_for_start(config),
        read=lambda path: later.consensus.plugin_gate.read(path),
        check=lambda: later.consensus.plugin_gate.check(),
    )
    loaded = host.load_plugins(config, hsm, plugin_host)
    # It reads the journal's dates, which opening the journal changes.
    purge_hold = PurgeHold(data_dir, runtime, lambda: stores.folder.check())
    stores: Stores = host.open_stores(config, local_runtime)

    metrics = Metrics(version=holdfast.__version__)
    metrics.watch_outbound(resources())
    workers = Supervisor(config, runtime, paths)
    metrics.add_workers(workers.collect_metrics, workers.metrics.merge)
    interceptor = build_interceptor(config, runtime, metrics, workers.usage)
    certificates = host.load_certificates(config, local_runtime)
    metrics.add_collector(certificates)
    network = host.connect_peers(config, later)
    certificates.on_reload(network.reload_certificates)
    return BaseParts(
        config=config,
        config_file=config_file,
        data_dir=data_dir,
        own_paths=paths,
        local_runtime=local_runtime,
        clock=clock,
        runtime=runtime,
        hsm=hsm,
        plugin_host=plugin_host,
        plugins=loaded,
        purge_hold=purge_hold,
        stores=stores,
        metrics=metrics,
        workers=workers,
        interceptor=interceptor,
        certificates=certificates,
        network=network,
    )
