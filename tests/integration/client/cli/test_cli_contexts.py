"""A context against a real cluster, with the command in its own process."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.processes.running import Running

from holdfast.client import Client, ClientConfig, errors


def test_context_serves_a_session_from_login_to_revocation(running: Running, tmp_path: Path) -> None:
    def holdfast(*words: str, stdin: str = "", **more: str) -> subprocess.CompletedProcess[str]:
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(("HOLDFAST_", "VAULT_"))}
        command = [sys.executable, "-m", "holdfast.client.cli.main", *words]
        environment = inherited | {"HOME": str(tmp_path)} | more
        return subprocess.run(command, env=environment, input=stdin, capture_output=True, text=True, check=True)

    with running.cluster.client(token=running.token) as root:
        root.kv.put("contexts", {"value": "1"})
        token = root.logical.write("auth/token/create", {"ttl": "1h"}).auth["client_token"]
    flags = [f"-address={','.join(running.cluster.addresses)}", f"-ca-cert={running.cluster.ca_file}"]
    holdfast("context", "set", "prod", *flags)
    holdfast("context", "use", "prod")
    holdfast("login", "-", stdin=token)
    variables = holdfast("run", "-secret=secret/contexts", "--", "env").stdout
    assert "VALUE=1" in variables.splitlines()
    assert "HOLDFAST_RUN_CONTEXT=prod" in variables.splitlines()
    assert token not in variables
    holdfast("namespace", "create", "of-run")
    holdfast("secrets", "enable", "-namespace=of-run", "-path=secret", "kv-v2")
    holdfast("kv", "put", "-namespace=of-run", "secret/contexts", "value=2")
    program = [sys.executable, "-m", "holdfast.client.cli.main", "kv", "get", "-field=value", "secret/contexts"]
    assert (
        holdfast("run", "-context=prod", "-namespace=of-run", "-secret=secret/contexts", "--", *program).stdout == "2"
    )
    template = {"contents": "text", "destination": str(tmp_path / "out"), "command": "echo $HOLDFAST_CONTEXT"}
    (tmp_path / "agent.json").write_text(json.dumps({"template": [template]}))
    agent = ["agent", "-context=prod", f"-config={tmp_path / 'agent.json'}", "-exit-after-auth"]
    assert holdfast(*agent, HOLDFAST_CONTEXT="other").stdout == "prod\n"
    config = ClientConfig.from_context(environment={}, home=tmp_path)
    assert config.token == token
    holdfast("token", "revoke", "-self")
    assert ClientConfig.from_context(environment={}, home=tmp_path).token == ""
    with Client(config) as client, pytest.raises((errors.Unauthenticated, errors.PermissionDenied)):
        client.kv.get("contexts")
