"""The values and commands in docs/operations/kubernetes.md."""

import re
from typing import Any

import yaml
from support.pytest_plugins.prerequisites import ROOT

from pods.release import CHART, Release

PAGE = (ROOT / "docs/operations/kubernetes.md").read_text()


def _blocks(heading: str, language: str) -> list[str]:
    _, rest = PAGE.split(f"\n## {heading}\n")
    return re.findall(f"```{language}\n(.*?)```", rest.partition("\n## ")[0], re.DOTALL)


def documented_values(heading: str) -> dict[str, Any]:
    (block,) = _blocks(heading, "yaml")
    return yaml.safe_load(block)


def documented_commands(heading: str, release: Release) -> list[str]:
    """Return a section's shell blocks, for the release's existing namespace."""
    blocks = [block.replace("kubectl create namespace secrets\n", "") for block in _blocks(heading, "sh")]
    blocks = [block.replace("packaging/helm/holdfast", CHART) for block in blocks]
    return [block.replace(" secrets ", f" {release.namespace} ") for block in blocks]
