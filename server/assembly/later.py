"""The references from earlier parts of a node to later ones."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from holdfast.server.assembly.audit import AuditParts
    from holdfast.server.assembly.consensus import ConsensusParts
    from holdfast.server.assembly.gateways import Gateways
    from holdfast.server.assembly.health import HealthParts
    from holdfast.server.assembly.keys import KeyParts
    from holdfast.server.assembly.leader import LeaderParts
    from holdfast.server.assembly.requests import RequestParts


class Later:
    """The parts that earlier ones call back.

    A field exists only once its part is built, so read it only inside a callback that runs after `Node.start`.
    """

    consensus: ConsensusParts
    audit: AuditParts
    keys: KeyParts
    leader: LeaderParts
    requests: RequestParts
    health: HealthParts
    gateways: Gateways
