"""The clients, the command and the agent work through a real nginx with a plain `proxy_pass`."""

import asyncio
import dataclasses
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.processes.command import run_cli
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import Running, configured, eventually, running_cluster
from support.pytest_plugins.prerequisites import require

from holdfast.client import AsyncClient, Client, ClientConfig
from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LOOPBACK, free_ports
from holdfast.client.local_errors import TlsFailed
from holdfast.client.results import KvEventKind
from holdfast.proto.errors import InvalidArgument, NotFound, Unauthenticated, Unavailable

pytestmark = [pytest.mark.slow, pytest.mark.requires("nginx", "openssl")]

NGINX = """
daemon off;
master_process off;
pid {folder}/nginx.pid;
events {{}}
http {{
  access_log off;
  client_body_temp_path {folder}; proxy_temp_path {folder};
  fastcgi_temp_path {folder}; uwsgi_temp_path {folder}; scgi_temp_path {folder};
  ssl_certificate {folder}/proxy.crt; ssl_certificate_key {folder}/proxy.key;
  server {{ listen 127.0.0.1:{plain}; location / {{ proxy_pass https://{node}; }} }}
  server {{ listen 127.0.0.1:{tls} ssl; location / {{ proxy_pass https://{node}; proxy_http_version 1.1; }} }}
  server {{ listen 127.0.0.1:{http2} ssl http2; location / {{ proxy_pass https://{node}; }} }}
  server {{ listen 127.0.0.1:{small}; client_max_body_size 1k; location / {{ proxy_pass https://{node}; }} }}
  server {{ listen 127.0.0.1:{broken}; location / {{ return 502; }} }}
}}
"""
FRONTENDS = ("plain", "tls", "http2")


@dataclasses.dataclass(frozen=True)
class Site:
    running: Running
    ports: dict[str, int]
    ca_file: Path

    def url(self, frontend: str) -> str:
        return f"{'https' if frontend in ('tls', 'http2') else 'http'}://{LOOPBACK}:{self.ports[frontend]}"

    def config(self, *frontends: str, **settings: object) -> ClientConfig:
        return self.running.config(*map(self.url, frontends), **{"ca_file": self.ca_file, **settings})


@pytest.fixture(scope="module", params=[0, pytest.param(1, id="worker", marks=pytest.mark.exhaustive)])
def site(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    folder = tmp_path_factory.mktemp("nginx")
    flags = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout proxy.key -out proxy.crt"
    names = ["-subj", "/CN=proxy", "-addext", f"subjectAltName=IP:{LOOPBACK}"]
    subprocess.run([require("openssl"), *flags.split(), *names], cwd=folder, check=True, capture_output=True)
    ports = dict(zip((*FRONTENDS, "small", "broken"), free_ports(5), strict=True))

    def is_listening() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((LOOPBACK, ports["broken"])) == 0

    def prepare(cluster: LocalCluster) -> None:
        configured(workers=request.param)(cluster)
        extend_election_timeouts(cluster.nodes)

    with running_cluster(1, prepare) as running:
        node = running.cluster.nodes[0].api_address
        (folder / "nginx.conf").write_text(NGINX.format(**ports, node=node, folder=folder))
        with subprocess.Popen([require("nginx"), "-e", "stderr", "-c", f"{folder}/nginx.conf"]) as process:
            try:
                eventually(is_listening, "nginx listens")
                yield Site(running, ports, folder / "proxy.crt")
            finally:
                process.terminate()


@pytest.mark.parametrize("frontend", FRONTENDS)
def test_proxied_calls_match_direct_calls(site: Site, frontend: str) -> None:
    with Client(site.config(frontend, max_retries=0)) as client, site.running.client() as direct:
        assert client.kv.put(frontend, {"a": "x" * 300_000}).version == 1
        assert client.kv.get(frontend) == direct.kv.get(frontend)
        failures = []
        for one in (client, direct):
            with pytest.raises(NotFound) as missing:
                one.kv.get("missing")
            failures.append((missing.value.message, missing.value.reason))
        assert failures[0] == failures[1]
        client.token = "hfs.unknown"
        with pytest.raises(Unauthenticated):
            client.kv.get(frontend)


@pytest.mark.parametrize("frontend", FRONTENDS)
def test_a_watch_reports_a_change_and_ends_when_closed(site: Site, frontend: str) -> None:
    with Client(site.config(frontend)) as client, client.kv.watch([f"watched/{frontend}"]) as watch:
        events = watch.events()
        assert next(events).kind is KvEventKind.STANDING
        client.kv.put(f"watched/{frontend}", {"a": 1})
        assert next(event.path for event in events if event.path) == f"watched/{frontend}"
        watch.close()
        assert list(events) == []


async def test_the_asyncio_client_calls_and_watches(site: Site) -> None:
    async with AsyncClient(site.config("tls", "plain")) as client, client.kv.watch(["async"]) as watch:
        events = watch.events()
        assert (await anext(events)).kind is KvEventKind.STANDING
        await client.kv.put("async", {"a": 1})
        assert [one.data for one in await asyncio.gather(*(client.kv.get("async") for _ in range(3)))] == [{"a": 1}] * 3
        while (await anext(events)).path != "async":
            pass
        with pytest.raises(NotFound):
            await client.kv.get("missing")
        await events.aclose()


def test_a_snapshot_is_downloaded_and_uploaded(site: Site, tmp_path: Path) -> None:
    with Client(site.config("small")) as limited, Client(site.config("tls")) as client:
        client.kv.put("large", {"a": os.urandom(2000).hex()})
        limited.snapshots.save(tmp_path / "saved")
        assert client.snapshots.load(tmp_path / "saved")
        with pytest.raises(InvalidArgument, match="rejects a request of this size"):
            limited.snapshots.load(tmp_path / "saved")


def test_the_certificate_is_verified_and_a_failing_proxy_is_skipped(site: Site) -> None:
    for wrong in ({"ca_file": site.running.cluster.ca_file}, {"tls_server_name": "other"}):
        with Client(site.config("tls", **wrong)) as client, pytest.raises(TlsFailed):
            client.kv.get("missing")
    with Client(site.config("broken", max_retries=0)) as client, pytest.raises(Unavailable, match="HTTP status 502"):
        client.kv.get("missing")
    with Client(site.config("broken", "plain")) as client:
        assert client.kv.put("failover", {"a": 1}).version == 1


def test_cli_and_agent_work_behind_proxy(site: Site, tmp_path: Path) -> None:
    environment = {"VAULT_ADDR": site.url("plain"), "VAULT_TOKEN": site.running.token}
    (tmp_path / "agent.hcl").write_text(
        f'template {{ contents = "{{{{ (secret `secret/cli`).Data.data.a }}}}" destination = "{tmp_path}/out" }}'
    )
    for line in ("status", "kv put secret/cli a=1", "operator raft list-peers"):
        assert (ended := run_cli(environment, tmp_path, line)).code == 0, ended
    command = [Path(sys.executable).with_name("holdfast"), "agent", f"-config={tmp_path}/agent.hcl"]
    with subprocess.Popen(command, env={**environment, "HOME": str(tmp_path)}) as agent:
        try:
            eventually((tmp_path / "out").exists, "the agent renders the template")
            run_cli(environment, tmp_path, "kv put secret/cli a=2")
            eventually(lambda: (tmp_path / "out").read_text() == "2", "the agent's watch reports the change")
        finally:
            agent.terminate()
