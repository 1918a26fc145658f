"""A real Prometheus on loopback."""

import contextlib
import json
import math
import subprocess
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import yaml
from support.processes.running import Running
from support.pytest_plugins.prerequisites import require

from holdfast.client.local.node import free_ports

Query = Callable[[str], list[float]]


def scrape_job(name: str, running: Running) -> dict[str, Any]:
    """Return the configuration that scrapes the metrics port of every node."""
    return {
        "job_name": name,
        "scheme": "https",
        "tls_config": {"ca_file": str(running.cluster.ca_file)},
        "static_configs": [{"targets": [node.metrics_address for node in running.cluster.nodes]}],
    }


@contextlib.contextmanager
def prometheus(folder: Path, rules: Path, jobs: Sequence[dict[str, Any]], interval: str = "1s") -> Iterator[Query]:
    """Run Prometheus with a file of rules, and yield a function that returns the finite values of a query."""
    intervals = {"scrape_interval": interval, "evaluation_interval": interval}
    config = {"global": intervals, "rule_files": [str(rules)], "scrape_configs": list(jobs)}
    (folder / "prometheus.yaml").write_text(yaml.safe_dump(config))
    address = f"127.0.0.1:{free_ports(1)[0]}"
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def query(expression: str) -> list[float]:
        url = f"http://{address}/api/v1/query?{urllib.parse.urlencode({'query': expression})}"
        try:
            with opener.open(url, timeout=30) as response:
                series = json.load(response)["data"]["result"]
        except OSError:  # Prometheus is starting, or the query is invalid
            return []
        return [value for item in series if math.isfinite(value := float(item["value"][1]))]

    options = ["--config.file=prometheus.yaml", "--storage.tsdb.path=data", f"--web.listen-address={address}"]
    with subprocess.Popen([require("prometheus"), *options], cwd=folder) as process:
        try:
            yield query
        finally:
            process.kill()
