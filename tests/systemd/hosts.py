"""Three hosts with systemd, and a workstation with moto and HAProxy, in one contained machine."""

import csv
import json
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from importlib.util import find_spec
from pathlib import Path

from support.contained.machine import Machine
from support.manual.tutorial_steps import check_output, steps
from support.processes.running import eventually, eventually_passes
from support.pytest_plugins.prerequisites import ROOT
from support.servers.moto_server import ENVIRONMENT

from systemd.installations import NEW, OLD, PYTHON_PREFIX, build_python, copy_tree, read_commands

ADDRESSES = ("10.0.0.1", "10.0.0.2", "10.0.0.3")
WORKSTATION = "10.0.0.254"

_AWS = {**ENVIRONMENT, "AWS_ENDPOINT_URL": f"http://{WORKSTATION}:5000"}
_PYTHON = f"PYTHONPATH=/share/packages exec {PYTHON_PREFIX}/bin/python"
_PROGRAMS = {
    "ssh": "pid=$(cat /hosts/$1.pid); shift; exec nsenter -m -p -n -i -u -C -t $pid env -i -C /root HOME=/root"
    ' PATH=/share/bin:/usr/sbin:/usr/bin sh -ec "$*"',
    "scp": 'tar c "$2" "$3" | ssh "${4%:}" tar x',
    "sudo": 'exec "$@"',
    "aws": f'{_PYTHON} -m awscli "$@"',
    "moto": f'{_PYTHON} -m moto.server "$@"',
}
_HAPROXY = f"""
global
  maxconn 100
  log stdout format iso daemon
defaults
  mode http
  log global
  option httplog
  option dontlog-normal
  option log-health-checks
  retries 0
  timeout connect 30s
  timeout client 60s
  timeout server 60s
  timeout check 30s
listen statistics
  bind 127.0.0.1:8404
  stats uri /
listen nodes
  bind {WORKSTATION}:8200 ssl crt balancer.pem
  option httpchk GET /v1/sys/health?standbyok=true
  default-server ssl ca-file certs/ca.crt check
""" + "".join(f"  server {address} {address}:8200\n" for address in ADDRESSES)


def upgrade_commands(heading: str) -> str:
    """Return the first shell block below a heading of the upgrade page."""
    return read_commands("operations/upgrade.md", heading)


class Hosts:
    """Boots the hosts, which have Python but no installation yet."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        for name, script in _PROGRAMS.items():
            (machine.share / "bin" / name).write_text(f"#!/bin/sh\n{script}\n")
            (machine.share / "bin" / name).chmod(0o755)
        for file in ("tests/systemd/start-host", "tests/pods/traffic.py", "packaging/systemd/holdfast.service"):
            shutil.copy(ROOT / file, machine.share)
        copy_tree(Path(find_spec("moto").origin).parents[1], machine.share / "packages")
        variables = " ".join(f"{name}={value}" for name, value in _AWS.items())
        machine.run("for n in 1 2 3; do /share/start-host $n; done; mkdir /opt")
        self.install(build_python(), PYTHON_PREFIX)
        machine.run(f"""
            cp /share/holdfast.service ~
            echo 'export PATH=/opt/holdfast/bin:$PATH {variables}' > ~/exports
            moto -H {WORKSTATION} &> ~/moto.log &
            curl -fsS --retry 120 --retry-all-errors --retry-delay 1 {WORKSTATION}:5000/moto-api/
        """)
        for address in ADDRESSES:
            eventually_passes(partial(self.ssh, address, f"systemctl set-environment {variables}"), "systemd responds")

    def run(self, script: str, stdin: str = "") -> str:
        """Run a script on the workstation. Exported variables carry over."""
        return self._machine.run(f"cd; . ./exports\n{script}\nexport -p > exports", stdin=stdin)

    def ssh(self, address: str, script: str) -> str:
        """Run a script on a host, as root."""
        return self._machine.run(f"ssh {address} {shlex.quote(script)}")

    def install(self, installation: Path, path: str) -> None:
        """Put an installation on the workstation and on each host."""
        for root in ("", *(f"hosts/{address}" for address in ADDRESSES)):
            copy_tree(installation, self._machine.root / root / path.removeprefix("/"))

    def follow_tutorial(self) -> None:
        """Run the production tutorial, and compare its output."""
        for mode, code, expected in steps("production-cluster", {}):
            if mode == "repeat":
                eventually_passes(partial(self.check, code, expected), code)
            else:
                self.check(code, expected)

    def check(self, script: str, expected: str) -> None:
        """Run a script on the workstation, and compare its output."""
        check_output(self.run(script), expected)

    def upgrade_step(self, address: str, heading: str) -> str:
        """Run a section of the upgrade page on a host."""
        shell = upgrade_commands("Rolling upgrade").replace(ADDRESSES[0], address)
        variables = f"OLD={OLD} NEW={NEW}; export HOLDFAST_TOKEN={self._token()}"
        return self.ssh(address, f"{shell}{variables}\n{upgrade_commands(heading)}")

    def read(self, address: str, path: str) -> dict:
        """Return a node's response to a read."""
        curl = 'curl -fsS --cacert certs/ca.crt -H "X-Vault-Token: $HOLDFAST_TOKEN"'
        return json.loads(self.run(f"{curl} https://{address}:8200/v1/{path}"))

    def leader_last(self) -> list[str]:
        """Return the addresses in the order of a rolling restart."""
        return sorted(ADDRESSES, key=lambda address: self.read(address, "sys/leader")["is_self"])

    def start_load_balancer(self) -> None:
        """Start HAProxy, which terminates TLS and retries nothing."""
        script = f"""
            cat > haproxy.cfg
            holdfastd certs issue certs balancer --ip {WORKSTATION}
            cat certs/balancer.crt certs/balancer.key > balancer.pem
            haproxy -db -f haproxy.cfg &> haproxy.log &
            curl -fsS --retry 120 --retry-all-errors --retry-delay 1 -o /dev/null 'http://127.0.0.1:8404/;csv'
        """
        self.run(script, _HAPROXY)
        self.wait_for_load_balancer()

    def wait_for_load_balancer(self) -> None:
        """Wait until the load balancer uses every node."""

        def uses_all() -> bool:
            rows = csv.DictReader(self.run("curl -fsS 'http://127.0.0.1:8404/;csv'").splitlines())
            return sum(row["status"] == "UP" and row["check_code"] == "200" for row in rows) == len(ADDRESSES)

        eventually(uses_all, "all nodes pass the health check", 180, every_s=1)

    @contextmanager
    def traffic(self) -> Iterator[None]:
        """Write and read through the load balancer. No request may fail, and no write may be lost."""
        command = self._machine.command(f"{PYTHON_PREFIX}/bin/python -I /share/traffic.py {WORKSTATION} ~/certs/ca.crt")
        clients = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        with clients:
            print(self._token(), file=clients.stdin, flush=True)
            assert clients.stdout.readline() == "working\n"
            yield
            report = json.loads(clients.communicate()[0])
            assert report == {"failures": [], "lost": []}, report

    def _token(self) -> str:
        return self.run("echo $HOLDFAST_TOKEN")
