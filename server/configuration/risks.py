"""Finds the insecure settings of a node's configuration. `common/insecure.py` explains how they are treated."""

from holdfast.cluster.seal.providers import credentials
from holdfast.common.insecure import Risk, is_loopback, url_risks
from holdfast.server.config import NodeConfig, client_listeners, parse_address


def node_risks(config: NodeConfig) -> list[Risk]:
    """Return the insecure settings of a valid configuration. Each field is a path in node.yaml."""
    risks = [
        Risk(
            f"{field.removesuffix('.bind')}.tls_disable",
            f"the listener on {listener.bind} does not use TLS, so a man-in-the-middle could read tokens and secrets",
            "give the listener a certificate, or bind it to a loopback address",
        )
        for field, listener in client_listeners(config).items()
        if listener.tls_disable and listener.socket_path is None and not is_loopback(parse_address(listener.bind).host)
    ]
    entries = {f"seal.providers.{name}": entry for name, entry in config.seal.providers.items()}
    if config.hsm is not None:
        entries["hsm"] = config.hsm
    for section, entry in entries.items():
        risks += [risk._replace(field=f"{section}.{risk.field}") for risk in credentials.risks(entry)]
    if config.snapshots is not None and config.snapshots.s3 is not None:
        risks += url_risks("snapshots.s3.endpoint", config.snapshots.s3.endpoint)
    return risks
