"""An alert's runbook helps with that alert."""

import re

import yaml
from support.pytest_plugins.prerequisites import ROOT


def test_runbook_of_a_down_node_leads_to_the_cause_and_the_repair() -> None:
    groups = yaml.safe_load((ROOT / "packaging/monitoring/alerts.yaml").read_text())["groups"]
    [rule] = [rule for group in groups for rule in group["rules"] if rule.get("alert") == "HoldfastNodeDown"]
    page, _, anchor = rule["annotations"]["runbook"].partition("#")
    sections = re.split(r"(?m)^## ", (ROOT / page).read_text())
    [section] = [text for text in sections if text.partition("\n")[0].lower().replace(" ", "-") == anchor]
    for subject in ("journalctl", "kubectl logs", "damaged-node.md", "quorum-recovery.md"):
        assert subject in section
