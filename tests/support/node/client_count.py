"""An in-process node that counts clients."""

from typing import Any

from support.node.core_node import CoreNode

from holdfast.core.client_count.collector import ClientCollector


class CountingNode(CoreNode):
    """Call `clients.flush` to store the noted clients."""

    def __init__(self, **options: Any) -> None:
        super().__init__(
            on_authorized=lambda token, now: self.clients.note(token, now),
            on_acme_order=lambda *order: self.clients.note_acme_order(*order),
            **options,
        )
        self.clients = ClientCollector(self.consensus, self.open_barrier, self.client_recorder.receive)
