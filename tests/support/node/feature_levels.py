"""Puts a CoreNode at the feature level of a cluster that still has older nodes."""

from support.node.core_node import CoreNode

from holdfast.storage.batch import Batch, Put
from holdfast.storage.feature_level import SEAL_KEY, FeatureLevel, with_level


async def set_level(node: CoreNode, level: FeatureLevel) -> None:
    """Store the level, which may be lower than the current one."""
    await node.consensus.propose(Batch(puts=(Put(SEAL_KEY, with_level(b"\x01", level)),)), timeout_s=1)
