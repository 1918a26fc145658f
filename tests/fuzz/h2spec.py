"""Runs h2spec against a new node on loopback, and exits with its status. The argument is the path of h2spec."""

import subprocess
import sys

from support.processes.running import started_cluster


def main(program: str) -> int:
    with started_cluster(1) as cluster:
        cluster.unseal(cluster.nodes[0], cluster.initialize(shares=1, threshold=1).shares)
        node = cluster.wait_serving()
        target = ["--host", node.host, "--port", str(node.api_port), "--path", "/v1/sys/health"]
        return subprocess.run([program, "--tls", "--insecure", *target], check=False).returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
