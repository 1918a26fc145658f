"""pysyncobj's transport interface over the peer links. Encodes messages and maps node ids to pysyncobj Nodes."""

from collections.abc import Callable, Collection, Mapping

from pysyncobj.node import Node
from pysyncobj.transport import Transport

from holdfast.cluster.peer.links import Links
from holdfast.cluster.raft import messages
from holdfast.cluster.raft.history import NO_HISTORY, History, encode_header, split_header
from holdfast.cluster.raft.messages import Message


class LinksTransport(Transport):
    """Carries one node's messages and opens no connections itself. `receive` raises MalformedMessage (a ValueError),
    which tells the links to close the session.
    """

    def __init__(self, links: Links) -> None:
        super().__init__(None, None, [])  # type: ignore[no-untyped-call]
        self._links = links
        self._nodes: dict[str, Node] = {}
        self._encoded: tuple[Message, History, bytes] | None = None
        self.history: Callable[[], History] = lambda: NO_HISTORY
        """Returns this node's history, which is sent with every message."""

    @property
    def ready(self) -> bool:
        """Always True: the links connect in the background."""
        return True

    def node(self, node_id: str) -> Node:
        """Return the unique Node for this id."""
        node = self._nodes.get(node_id)
        if node is None:
            node = self._nodes[node_id] = Node(node_id)  # type: ignore[no-untyped-call]
        return node

    def dial(self, addresses: Mapping[str, str], guests: Collection[str]) -> None:
        """Maintain sessions with exactly these nodes (node id -> host:port).

        `guests` are those that the local log does not list as members; they may send only Raft messages.
        """
        self._links.set_peers(addresses, guests)

    def send(self, node: Node, message: Message) -> bool:
        """Queue a message for a Node. Return False if it was dropped."""
        return self.send_to(node.id, message)

    def send_to(self, node_id: str, message: Message) -> bool:
        """Queue a message for a node id. Return False if it was dropped."""
        history = self.history()
        if self._encoded is None or self._encoded[0] is not message or self._encoded[1] is not history:
            self._encoded = (message, history, encode_header(history) + messages.encode(message))
        return self._links.send(node_id, self._encoded[2])

    def receive(self, node_id: str, payload: bytes) -> None:
        """Decode and dispatch a payload from the links."""
        history, body = split_header(payload)
        self._onMessageReceived(self.node(node_id), (history, messages.decode(body)))  # type: ignore[no-untyped-call]

    def connected(self, node_id: str) -> None:
        """Report that a session opened."""
        self._onNodeConnected(self.node(node_id))  # type: ignore[no-untyped-call]

    def disconnected(self, node_id: str) -> None:
        """Report that a session closed."""
        self._onNodeDisconnected(self.node(node_id))  # type: ignore[no-untyped-call]

    def destroy(self) -> None:
        """Do nothing: the links belong to the caller."""
