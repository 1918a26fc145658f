"""Corrections concerning the cluster's own keys."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="Restores and replication",
        area="snapshots from before a key rotation",
        change="A cluster restores its own snapshot without `-force`, and keeps its unseal keys, even if data keys were"
        " dropped since. A forced restore keeps the current CAs of other clusters. `kv restore` reads the snapshots of"
        " a secondary, and those of a primary whose root key was rotated. Another cluster's snapshot is rejected"
        " if some of its records cannot be decrypted for lack of an earlier key",
        action="Omit `-force` unless you want the snapshot's unseal keys",
        reason="safety",
        wider_access="",
        check="your restore procedure",
    ),
    Correction(
        feature="Agent, command and clients",
        area="commands with several addresses",
        change="`snapshot restore`, `operator init -status`, `operator drill`, `diagnose -production`, `upgrade-check`"
        " and `migrate` ask another node if the first is down, sealed or uninitialized. A restore waits 30 s for"
        " a member that does not respond, instead of ten minutes",
        action="Pass `-address` to ask `operator init -status` about one node",
        reason="safety",
        wider_access="",
        check="your scripts",
    ),
    Correction(
        feature="Nodes and seals",
        area="health of the Azure seal",
        change="A node with a client secret that cannot reach Azure's login service reports `unreachable`, not"
        " `refused`",
        action="",
        reason="safety",
        wider_access="",
        check="your monitoring",
    ),
)
