"""Applies, changes and destroys the AWS provider's Secrets Manager resources, in a network namespace of its own."""

import json
import re
import subprocess
import sys
from pathlib import Path

from support.clients.aws_clients import POLICY, REGION, AwsAccount
from support.processes.running import configured, running_cluster
from support.pytest_plugins.prerequisites import ROOT, require
from support.terraform.__main__ import isolate

KEY_POLICY = 'path "transit/*" { capabilities = ["update"] }'


def check_resources(folder: Path, environment: dict[str, str]) -> None:
    def terraform(*words: str) -> str:
        command = [require("terraform"), *words, "-no-color"]
        ended = subprocess.run(command, env=environment, cwd=folder, capture_output=True, text=True, check=False)
        assert ended.returncode == 0, f"{words}: {ended.stdout[-8000:]}{ended.stderr[-8000:]}"
        return ended.stdout

    configuration = (ROOT / "tests/clients/terraform/aws.tf").read_text()
    (folder / "main.tf").write_text(configuration)
    terraform("init", f"-plugin-dir={require('terraform-provider-aws')}")
    for step in ("-var=step=1", "-var=step=2"):
        terraform("apply", "-auto-approve", step)
        terraform("plan", "-detailed-exitcode", step)  # fails on any drift
    terraform("destroy", "-auto-approve", "-var=step=2")
    [schema] = json.loads(terraform("providers", "schema", "-json"))["provider_schemas"].values()
    types = {name for name in schema["resource_schemas"] if name.startswith("aws_secretsmanager_")}
    assert types == set(re.findall(r'resource "(\w+)"', configuration)), types


def main(folder: Path) -> None:
    with running_cluster(1, configured(aws={"region": REGION})) as running:
        with running.client() as client:
            client.logical.write("sys/mounts/transit", {"type": "transit"})
            for name in ("key-1", "key-2"):
                client.logical.write(f"transit/keys/{name}", {})
            client.logical.write("secret/rotators/default", {"type": "password"})
        account = AwsAccount(running, POLICY + KEY_POLICY)
        check_resources(folder, account.environment(folder) | {"CHECKPOINT_DISABLE": "1"})
        assert not account.client().list_secrets()["SecretList"]


if __name__ == "__main__":
    isolate()
    main(Path(sys.argv[1]))
