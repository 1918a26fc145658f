"""Has `holdfastd` plan a rollback from the throwaway node. `server/rollback/forecast.py` is the other side."""

import json
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from holdfast.client.migration.rehearsal.node import ThrowawayNode
from holdfast.common.migration.findings import Finding, Severity


@dataclass(frozen=True)
class WayBack:
    """What a rollback to the serving Vault would do."""

    obstacle: str = ""
    """Why it would not run."""
    losses: Sequence[Finding] = ()
    changes: Sequence[Mapping[str, str]] = ()
    """What it would write although nothing was changed in Holdfast."""

    def as_json(self) -> dict[str, object]:
        """Return the plan as JSON data."""
        losses = [finding.as_json() for finding in self.losses]
        return {"obstacle": self.obstacle, "losses": losses, "changes": list(self.changes)}


def plan_way_back(holdfastd: str, node: ThrowawayNode, environment: Mapping[str, str]) -> WayBack:
    """Take the rollback's steps up to its preview. environment: has the variables that describe Vault."""
    file = node.directory / "final.hfsnap"  # it is encrypted, and removed with the node
    node.client.logical.write("sys/import/deactivate")
    node.client.snapshots.save(file)
    ended = subprocess.run(  # noqa: S603 - the program is Holdfast's own
        [holdfastd, "rollback-forecast", str(file)],
        input=node.unseal_key,
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )
    if ended.returncode:
        message = ended.stderr.strip().rpartition("\n")[2].removeprefix("holdfastd: ")
        return WayBack(obstacle=message or f"its preview ended with code {ended.returncode}")
    report = json.loads(ended.stdout)
    losses = [Finding(**item | {"severity": Severity(item["severity"])}) for item in report["findings"]]
    return WayBack(losses=losses, changes=report["changes"])
