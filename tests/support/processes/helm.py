"""Runs Helm on the chart."""

import json
import subprocess
from pathlib import Path
from typing import Any

import yaml
from support.pytest_plugins.prerequisites import ROOT, require

CHART = ROOT / "packaging/helm/holdfast"
NAMESPACE = "secrets"
NAME = "vault"
REQUIRED = {"image": {"repository": "registry.example.com/holdfast"}, "fullnameOverride": NAME}
EVERY_OPTION = yaml.safe_load((ROOT / "tests/integration/packaging/every-option.yaml").read_text())


class HelmError(Exception):
    """Helm failed. The message is its standard error."""


def run_helm(*arguments: object, stdin: str = "") -> str:
    command = [require("helm"), *map(str, arguments)]
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
    if done.returncode:
        raise HelmError(done.stderr)
    return done.stdout


def helm(*arguments: object, values: dict[str, Any], namespace: str = NAMESPACE, chart: Path = CHART) -> str:
    """Run a command that takes a release and a chart."""
    stdin = json.dumps(REQUIRED | values)
    return run_helm(*arguments, "test", chart, f"--namespace={namespace}", "--values=-", stdin=stdin)


def render(values: dict[str, Any]) -> list[dict[str, Any]]:
    return [manifest for manifest in yaml.load_all(helm("template", values=values), yaml.CSafeLoader) if manifest]


def find(manifests: list[dict[str, Any]], kind: str, prefix: str = "") -> dict[str, Any]:
    """Return the only object of a kind whose name has the prefix."""
    (found,) = (one for one in manifests if one["kind"] == kind and one["metadata"]["name"].startswith(prefix))
    return found
