"""A Nomad task logs in with its workload identity, and gets a secret through a template."""

import contextlib
import json
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.processes.running import eventually, eventually_passes
from support.programs.workstation import SOURCES, Workstation
from support.pytest_plugins.prerequisites import require

from holdfast.client.local.node import LOOPBACK, free_ports

CLOUD_FINGERPRINTS = "env_aws,env_azure,env_digitalocean,env_gce"


@contextlib.contextmanager
def nomad_agent(workstation: Workstation) -> Iterator[Path]:
    """Run a server and client, and yield its directory. It is not root, so it cannot change the host's cgroups."""
    ports = dict(zip(("http", "rpc", "serf"), free_ports(3), strict=True))
    workstation.environment["NOMAD_ADDR"] = f"http://{LOOPBACK}:{ports['http']}"
    with tempfile.TemporaryDirectory(prefix="holdfast-nomad-") as directory:
        home = Path(directory)
        shutil.chown(home, "nobody")
        (home / "ca.crt").write_text(workstation.ca_file.read_text())
        program = shutil.copy(workstation.installed / "conda/bin/nomad", home)  # the checkout may be private
        config = {
            "ports": ports,
            "log_level": "info",
            "disable_update_check": True,
            "consul": {"auto_advertise": False, "server_auto_join": False, "client_auto_join": False},
            "client": {
                "cpu_total_compute": 1000,
                "options": {"fingerprint.denylist": CLOUD_FINGERPRINTS, "driver.allowlist": "raw_exec"},
            },
            "vault": {
                "enabled": True,
                "address": workstation.url,
                "ca_file": str(home / "ca.crt"),
                "default_identity": {"aud": ["vault.io"], "ttl": "1h"},
            },
        }
        (home / "agent.json").write_text(json.dumps(config))
        # The tasks end with the PID namespace. A change of user would clear the signal of --kill-child.
        command = [require("unshare"), "--pid", "--kill-child", "--mount-proc"]
        command += [require("setpriv"), "--reuid=nobody", "--regid=nogroup", "--clear-groups", "--pdeathsig=keep"]
        command += [program, "agent", "-dev", "-config=agent.json"]
        environment = {"HOME": directory, "TMPDIR": directory, "PATH": "/usr/bin:/usr/sbin:/bin:/sbin"}
        with subprocess.Popen(command, cwd=home, env=environment) as process:
            try:
                status = "curl -fsS --retry 5 --retry-connrefused $NOMAD_ADDR/v1/nodes | grep ready"
                eventually_passes(lambda: workstation.run(status), "Nomad is ready")
                yield home
            finally:
                process.kill()


@pytest.mark.both_modes
@pytest.mark.requires("root", "curl")
def test_task_gets_its_secret_through_workload_identity(workstation: Workstation) -> None:
    workstation.api.write("secret/data/default/shop/db", data={"password": "correct-horse"})
    workstation.grant(
        {
            "sys/auth*": "create read update sudo",
            "sys/policies/acl*": "create read update list",
            "auth/jwt-nomad/*": "create read update list",
        }
    )
    with nomad_agent(workstation) as home:
        workstation.run("nomad setup vault -y -jwks-url=$NOMAD_ADDR/.well-known/jwks.json")
        del workstation.environment["VAULT_TOKEN"]
        output = home / "output"
        workstation.run(f"nomad job run -detach -var output={output} {SOURCES}/nomad.hcl")
        password, token = eventually(lambda: output.exists() and output.read_text().split(), "the task runs")
        assert password == "correct-horse"
        paths = ["secret/data/default/shop/db", "secret/data/default/billing/db"]
        capabilities = workstation.api.write("sys/capabilities", token=token, paths=paths)["data"]
        assert [capabilities[path] for path in paths] == [["read"], ["deny"]]
