"""The change of which node evaluates a write that a follower receives."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="Audit and monitoring",
        area="occasional writes on followers",
        change="A follower forwards the logins and writes of a client that is not busy. The leader therefore audits"
        " them, with the client's address, and contacts the identity provider",
        action="Collect the audit logs of all nodes, and let every node reach your identity providers",
        reason="Vault",
        wider_access="",
        check="which nodes' audit logs you collect",
    ),
)
