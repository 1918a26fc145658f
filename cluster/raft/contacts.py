"""The peers that a node dials and accepts messages from: the members in its log, and those reported by other nodes.

The log of a node that is joining, or that missed a membership change, does not list every member. A leader's probes and
pre-vote rejections report members (*sent*). A candidate that the log does not list is dialled so that it can receive a
response (*callers*). Both sets are dropped as soon as the log or a leader makes them unnecessary.

- A joining node has an empty log and an empty configuration. Sessions are one-way, so the leader's probes carry the
  members' addresses (`contacts`), which the node dials until its own log lists them. Until it has heard from a cluster,
  `found_cluster` can instead make it the only voter of a new one.
- A member that missed a change may not know the leader or any remaining member. A node without leader contact accepts
  Append, PreVote and Vote from every node with a certificate from the cluster CA (thesis 4.1), and dials an unknown
  candidate at the address in its request. It also discovers members actively: a pre-vote rejection lists them, and a
  learner, which cannot campaign, sends a pre-vote with term 0. Reported addresses take precedence over those in the
  local log until it has caught up.
- A removed node cannot disrupt the cluster. A leader, or a node in contact with one, ignores every node that neither
  its log nor its leader lists. While there is no leader, the removed node's pre-votes are evaluated normally. Its log
  lacks the removal, which a majority has, so it loses the pre-vote and never raises the term.
"""

from collections.abc import Callable, Collection, Mapping

from holdfast.cluster.raft.membership import MEMBERS_MAX, ConfigurationHistory


class Contacts:
    """The peers that the node `self_id` dials: the members in its log, and nodes that it learned of from messages.

    commit: returns the commit index.
    on_change: called when the peers changed and `refresh` must be called.
    """

    def __init__(
        self,
        self_id: str,
        configurations: ConfigurationHistory,
        *,
        commit: Callable[[], int],
        on_change: Callable[[], None],
    ) -> None:
        self._self_id = self_id
        self._configurations = configurations
        self._commit = commit
        self._on_change = on_change
        self._sent: dict[str, str] = {}
        self._callers: dict[str, str] = {}
        self._known_members: set[str] = set()
        self.addresses: Mapping[str, str] = {}
        """The addresses to dial, by node id."""
        self.guests: Collection[str] = ()
        """The nodes in `addresses` that the local log does not list as members."""

    def members(self) -> set[str]:
        """Return the current members, and those that an uncommitted change removes, so that they learn of it."""
        ids = set(self._configurations.peers)
        if self._configurations.index > self._commit():
            ids.update(member.node_id for member in self._configurations.previous.members)
        return ids

    def is_known_member(self, node_id: str) -> bool:
        """Return whether the local log or a leader lists the node."""
        return node_id in self._known_members

    def refresh(self) -> None:
        """Recompute the addresses to dial."""
        configurations = self._configurations
        named = {m.node_id: m.cluster_address for m in configurations.previous.members}
        if configurations.index <= self._commit():
            named.clear()
        named.update((m.node_id, m.cluster_address) for m in configurations.current.members)
        if self._sent.items() <= named.items():
            self._sent = {}
        known = named | self._sent  # reported addresses come from newer logs
        self._known_members = set(known)
        addresses = self._callers | known
        addresses.pop(self._self_id, None)
        self.addresses = addresses
        self.guests = addresses.keys() - named.keys()

    def meet(self, contacts: dict[str, str]) -> None:
        """Start dialling the members that another node reported, if the local log lacks them or has another address."""
        known = dict(self._configurations.current.contacts) | self._sent
        if not contacts.items() <= known.items():
            together = self._sent | contacts
            self._sent = together if len(together) <= MEMBERS_MAX else contacts
            self._on_change()

    def clear_sent(self) -> None:
        """Forget the member addresses that other nodes reported, once the local log is up to date and
        lists the leader.
        """
        if self._sent:
            self._sent = {}
            self._on_change()

    def call_back(self, node_id: str, address: str) -> None:
        """Dial an election candidate that the local log does not list as a member, in order to respond to its request.

        The candidate is dialled until this node hears from a leader.
        """
        room = node_id in self._callers or len(self._callers) < MEMBERS_MAX
        if node_id not in self._known_members and address and self._callers.get(node_id) != address and room:
            self._callers[node_id] = address
            self._on_change()

    def clear_callers(self) -> None:
        """Stop dialling election candidates that the local log does not list as members, once a leader is known."""
        if self._callers:
            self._callers = {}
            self._on_change()
