"""Runs docs/recipes/send-audit-logs.md as printed, with two private rsyslog daemons and logrotate."""

import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from support.manual.logins import log_in_reader
from support.manual.page_shell import PageShell
from support.manual.recipes import Recipe
from support.processes.running import Running, eventually, own_cluster, reset_cluster
from support.pytest_plugins.prerequisites import require
from support.servers.rsyslog import Rsyslog

from holdfast.client import Client
from holdfast.client.local import free_ports

pytestmark = [
    pytest.mark.slow,
    pytest.mark.exhaustive,
    pytest.mark.vault_mode(True),
    pytest.mark.requires("rsyslogd", "rsyslog-relp", "logrotate", "jq", "openssl"),
]

MAIN_CONFIGURATION = """
module(load="imuxsock" SysSock.Name="{folder}/log")
$WorkDirectory {folder}
$IncludeConfig {folder}/rsyslog.d/*.conf
*.* {folder}/messages
"""
"""The structure of Debian's rsyslog.conf, with a private socket."""

WRITES_DURING_OUTAGE = 600
"""Their entries exceed the default size of a queue in rsyslog, which is 1,000."""

running = own_cluster(1)


@dataclass
class Shipping:
    """A node's rsyslog and the collector."""

    recipe: Recipe
    client: Client
    forwarder: Rsyslog
    collector: Rsyslog

    def read_collected(self) -> list[Any]:
        texts = [file.read_text() for file in self.collector.folder.glob("holdfast-audit.log*")]
        return [json.loads(line) for text in texts for line in text.split("\n")[:-1]]

    def write(self, name: str, fields: int = 1) -> None:
        self.client.kv.put(name, {f"field-{number}": "planted-value" for number in range(fields)})

    def wait_for(self, name: str) -> Any:
        """Return the collector's entry for the response to a write."""

        def find() -> list[Any]:
            responses = (entry for entry in self.read_collected() if entry["type"] == "response")
            return [entry for entry in responses if entry["request"]["path"] == f"secret/data/{name}"]

        return eventually(find, f"the collector has the write of {name}", every_s=0.25)[0]

    def write_until_collected(self, name: str) -> None:
        def is_collected() -> bool:
            self.write(name)
            return f'"secret/data/{name}"' in json.dumps(self.read_collected())

        eventually(is_collected, "entries are forwarded again", every_s=0.25)

    def require_gap(self) -> None:
        assert "lines were removed" in self.recipe.shell.run("exec 2>&1\n! " + self.recipe.block("audit verify"))

    def stop_collector(self) -> None:
        """Stop the collector while the forwarder is connected to it."""
        self.write("before")
        self.wait_for("before")
        self.collector.stop()

    def verify(self) -> None:
        self.write("last")
        self.wait_for("last")
        self.recipe.run("audit verify")
        assert not self.recipe.unused, "these blocks did not run"


def configure(recipe: Recipe, daemon: Rsyslog, name: str, block: str) -> None:
    """Issue a machine's certificate and run its block, with the daemon's folder for /etc and /var/log."""
    directory = daemon.folder / "rsyslog.d"
    directory.mkdir(parents=True)
    certificates = Recipe("issue-a-tls-certificate", recipe.shell)
    certificates.replacements["www.example.com"] = name
    certificates.run("pki/issue")
    recipe.shell.run(f"cp example-ca.crt server.crt server.key {directory}")
    recipe.replacements |= {
        "/etc/rsyslog.d": str(directory),
        "/etc/logrotate.d": str(daemon.folder),
        "/var/log": str(daemon.folder),
        "systemctl kill -s HUP rsyslog": f"kill -HUP $(cat {daemon.folder}/pid)",
    }
    recipe.run(block)


def start(daemon: Rsyslog) -> None:
    daemon.start()
    eventually(daemon.listens, "rsyslogd listens")


@pytest.fixture
def shipping(running: Running, tmp_path: Path) -> Iterator[Shipping]:
    environment = {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "HOME": str(tmp_path),
        "HOLDFAST_ADDR": running.cluster.nodes[0].api_address,
        "HOLDFAST_CACERT": str(running.cluster.ca_file),
        "HOLDFAST_TOKEN": log_in_reader(running, "recipes/send-audit-logs"),
    }
    recipe = Recipe("send-audit-logs", PageShell(tmp_path, "", environment))
    forwarder, collector = (
        Rsyslog(tmp_path / name, port, configuration=MAIN_CONFIGURATION)
        for name, port in zip(("node", "logs"), free_ports(2), strict=True)
    )
    recipe.replacements = {
        " && sudo systemctl restart rsyslog": "",
        "sudo ": "",
        'target="logs.example.com"': 'target="127.0.0.1"',
        'port="2514" ruleset': 'address="127.0.0.1" port="2514" ruleset',
        '"5140"': f'"{forwarder.port}"',
        ":5140": f":{forwarder.port}",
        '"2514"': f'"{collector.port}"',
    }
    with ExitStack() as stack:
        client = stack.enter_context(running.client())
        Recipe("issue-a-tls-certificate", recipe.shell).run("secrets enable")
        configure(recipe, forwarder, "node-1.example.com", "omrelp")
        configure(recipe, collector, "logs.example.com", "omfile")
        for daemon in (collector, forwarder):
            stack.callback(daemon.stop)
            start(daemon)
        stack.callback(reset_cluster, running)
        client.logical.write("sys/audit/file", {"type": "file", "options": {"file_path": str(tmp_path / "audit.log")}})
        recipe.run("audit enable")
        yield Shipping(recipe, client, forwarder, collector)


def test_long_entries_arrive_whole_or_with_a_hash_of_their_data(shipping: Shipping) -> None:
    shipping.write("long", 650)
    shipping.write("too-long", 4000)
    long = shipping.wait_for("long")
    assert len(long["request"]["data"]["data"]) == 650
    assert len(json.dumps(long)) > 60_000
    assert "left_out" in shipping.wait_for("too-long")["request"]["data"]
    assert "planted-value" not in json.dumps(shipping.read_collected())
    shipping.verify()


def test_outage_of_the_collector_loses_nothing(shipping: Shipping) -> None:
    shipping.stop_collector()
    for number in range(WRITES_DURING_OUTAGE):
        shipping.write(f"during/{number}")
    start(shipping.collector)
    for number in (0, WRITES_DURING_OUTAGE - 1):
        shipping.wait_for(f"during/{number}")
    shipping.verify()


def test_queue_outlasts_a_restart_of_the_forwarder(shipping: Shipping) -> None:
    shipping.stop_collector()

    def is_queuing() -> bool:
        shipping.write("in-transit")  # the restart may lose these
        return "error opening connection" in (shipping.forwarder.folder / "output").read_text()

    eventually(is_queuing, "the forwarder notices the outage")
    shipping.write("queued")
    files = shipping.forwarder.folder.glob
    eventually(lambda: any(b"secret/data/queued" in file.read_bytes() for file in files("holdfast.0*")), "it is queued")
    shipping.forwarder.stop()
    start(shipping.forwarder)
    start(shipping.collector)
    shipping.wait_for("queued")


def test_rotation_at_the_collector_loses_nothing_and_a_missing_file_is_detected(shipping: Shipping) -> None:
    folder = shipping.collector.folder
    for day in range(3):
        shipping.write(f"day/{day}")
        shipping.wait_for(f"day/{day}")
        rotate = [require("logrotate"), "--force", f"--state={folder}/state", str(folder / "holdfast-audit")]
        subprocess.run(rotate, check=True)

        def is_reopened() -> bool:
            shipping.write("rotating")
            return (folder / "holdfast-audit.log").exists()

        eventually(is_reopened, "rsyslog opens a new file")
    shipping.verify()
    (folder / "holdfast-audit.log.2").unlink()
    shipping.require_gap()
    (folder / "holdfast-audit.log.3").unlink()  # the oldest files may expire
    shipping.verify()


def test_full_queue_fails_no_request_and_leaves_a_gap(shipping: Shipping) -> None:
    file = shipping.forwarder.folder / "rsyslog.d/holdfast.conf"
    shipping.forwarder.stop()
    file.write_text(file.read_text().replace('maxDiskSpace="1g"', 'maxDiskSpace="100k" queue.maxFileSize="10k"'))
    start(shipping.forwarder)
    shipping.write_until_collected("connected")
    shipping.stop_collector()
    shipping.client.logical.delete("sys/audit/file")  # it would hide a device that blocks
    for number in range(WRITES_DURING_OUTAGE):
        shipping.write(f"during/{number}")
    start(shipping.collector)
    shipping.write_until_collected("after")
    shipping.require_gap()


def test_collector_rejects_a_certificate_of_another_ca(shipping: Shipping) -> None:
    shipping.forwarder.stop()
    shipping.recipe.shell.run(f"""
        cd {shipping.forwarder.folder}/rsyslog.d
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=node-1.example.com -keyout server.key -out server.crt
    """)
    start(shipping.forwarder)

    def is_rejected() -> bool:
        shipping.write("untrusted")
        return "authentication error" in (shipping.collector.folder / "output").read_text()

    eventually(is_rejected, "the collector rejects the forwarder", every_s=0.25)
    assert "untrusted" not in json.dumps(shipping.read_collected())


def test_expired_certificate_stops_forwarding_until_it_is_renewed(shipping: Shipping) -> None:
    def restart_with_certificate(ttl: str) -> None:
        shipping.forwarder.stop()
        issued = shipping.client.logical.write("pki/issue/web", {"common_name": "node-1.example.com", "ttl": ttl}).data
        (shipping.forwarder.folder / "rsyslog.d/server.crt").write_text(issued["certificate"])
        (shipping.forwarder.folder / "rsyslog.d/server.key").write_text(issued["private_key"])
        if ttl == "1s":
            eventually(lambda: time.time() > issued["expiration"] + 1, "the certificate expires")
        start(shipping.forwarder)

    def is_rejected() -> bool:
        shipping.write("expired")
        return "authentication error" in (shipping.collector.folder / "output").read_text()

    restart_with_certificate("1s")
    eventually(is_rejected, "the collector rejects the forwarder", every_s=0.25)
    assert "secret/data/expired" not in json.dumps(shipping.read_collected())
    restart_with_certificate("1h")
    shipping.write_until_collected("renewed")


def test_requests_are_served_while_the_forwarder_is_stopped(shipping: Shipping) -> None:
    shipping.write("before")
    shipping.wait_for("before")
    shipping.forwarder.stop()
    shipping.write("meanwhile")
    start(shipping.forwarder)
    shipping.write_until_collected("after")
    shipping.verify()
