"""Nodes of a release whose feature level is below the floor."""

from support.released import LAST_RELEASE, install

from holdfast.client.local.node import LocalNode
from holdfast.storage.feature_level import FLOOR_LEVEL

OLD_LEVEL = FLOOR_LEVEL - 1

_OLD_RELEASE = f"""
from holdfast.storage import feature_level
feature_level.NEWEST_LEVEL = feature_level.FeatureLevel({OLD_LEVEL})
from holdfast.cluster.peer.tls import Kind
Kind.protocols = property(lambda kind: [kind.value])
from holdfast.server.main import main
main()
"""
"""A stand-in for 0.8.0: the last release without its highest level, and with only the first Raft protocol."""


def install_old(node: LocalNode) -> None:
    """Make a node run the stand-in from its next start."""
    install(node, LAST_RELEASE)
    node.daemon[-2:] = ["-c", _OLD_RELEASE]
