"""Requests through the agent survive a leader kill without errors or duplicate writes."""

import os
import subprocess
import sys
import time
from pathlib import Path

import pytest
import requests
from support.processes.running import eventually, running_cluster

from holdfast.client.local import free_ports

CONFIG = """
vault {{ address = "{0}" }}
auto_auth {{ method "token_file" {{ config = {{ token_file_path = "{1}/root" }} }} }}
api_proxy {{ use_auto_auth_token = true }}
listener "tcp" {{ address = "127.0.0.1:{2}" tls_disable = true }}
"""


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_no_request_fails_during_leader_kill(tmp_path: Path) -> None:
    [port] = free_ports(1)
    url = f"http://127.0.0.1:{port}/v1"
    with running_cluster(3) as running:
        (tmp_path / "root").write_text(running.token)
        (tmp_path / "agent.hcl").write_text(CONFIG.format(",".join(running.cluster.addresses), tmp_path, port))
        environment = {"HOME": str(tmp_path), "PATH": os.environ["PATH"], "VAULT_CACERT": str(running.cluster.ca_file)}
        command = [str(Path(sys.executable).with_name("holdfast")), "agent", f"-config={tmp_path}/agent.hcl"]
        with subprocess.Popen(command, env=environment) as agent, requests.Session() as session:

            def answers() -> bool:
                try:
                    return session.get(f"{url}/auth/token/lookup-self", timeout=60).ok
                except requests.ConnectionError:
                    return False

            try:
                eventually(answers, "the agent has logged in and answers")
                slowest_s = 0.0
                for number in range(300):
                    if number == 100:
                        running.cluster.wait_serving().kill()
                    began = time.monotonic()
                    written = session.post(f"{url}/secret/data/app", json={"data": {"n": number}}, timeout=60)
                    assert written.ok, written.text
                    assert written.json()["data"]["version"] == number + 1, "once each"
                    assert session.get(f"{url}/secret/data/app", timeout=60).json()["data"]["data"] == {"n": number}
                    slowest_s = max(slowest_s, time.monotonic() - began)
                print(f"the slowest took {slowest_s:.1f} s")
            finally:
                agent.terminate()
