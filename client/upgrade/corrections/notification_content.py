"""Corrections of what a chat is told, and of the log that `monitor` prints during an outage."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="Audit and monitoring",
        area="chat messages",
        change="The format `slack` has new sentences, which name the cluster. A change of a secret is one sentence with"
        ' its verb. An object that still has another item in `attention` is not called "no longer needs attention"',
        action="Give a program that parses the sentences the format `standard`, which keeps its types and fields",
        reason="safety",
        wider_access="",
        check="your receivers",
    ),
    Correction(
        feature="Audit and monitoring",
        area="monitor during an outage",
        change="`sys/monitor` returns the lines that explain a seal or a failure of the audit devices before it ends,"
        " without an audit entry. Without a quorum, the node checks the token against its own data for at most a"
        " minute",
        action="",
        reason="safety",
        wider_access="A token that may read `sys/monitor`, and is revoked while a node is cut off, reads that node's"
        " log for up to a minute",
        check="who may read `sys/monitor`",
    ),
)
