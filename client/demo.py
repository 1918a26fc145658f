"""The demo cluster of `make run`: starts real nodes on loopback, initializes and unseals them, and shows their state.

It plays the operators and the service manager of a real deployment: it stores the key shares (which a real cluster
never does), unseals at startup, and restarts a killed node. As in production, a restarted node stays sealed until the
shares are entered.
"""

import contextlib
import os
import shlex
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import click

from holdfast.client import errors
from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LOOPBACK, LocalClusterError, LocalNode, PortTaken, free_ports
from holdfast.common.file_kinds import exists

SHARES_FILE = "INSECURE-shares.txt"
ENVIRONMENT_FILE = "env.sh"
AUDIT_FOLDER = "audit"
STARTUP_S = 600.0
"""How long each node may take for each step of its startup. A busy machine is slow, and Ctrl-C ends the wait."""
RESTART_AFTER_S = 3.0
REFRESH_S = 1.0
DRAWS = 4
"""How many sets of ports are tried for a new cluster."""


@click.command()
@click.option("--nodes", type=click.IntRange(1, 9), default=3, show_default=True, help="Number of nodes.")
@click.option(
    "--directory",
    type=click.Path(path_type=Path),
    default=Path(".demo"),
    show_default=True,
    help="Directory of the cluster's files.",
)
def main(nodes: int, directory: Path) -> None:
    """Start a demo cluster on loopback and show its state until Ctrl-C.

    Example: python -m holdfast.client.demo --nodes 5
    """
    signal.signal(signal.SIGTERM, _interrupt)
    try:
        with _cluster(directory, nodes) as cluster:
            demo = Demo(cluster)
            with contextlib.suppress(KeyboardInterrupt):
                demo.bring_up()
                demo.follow()
            print(
                f"\nstopping; the data stays in {directory}/ and `make run` resumes it (rm -r {directory} deletes it)"
            )
    except KeyboardInterrupt:
        pass
    except (LocalClusterError, errors.HoldfastError) as problem:
        print(f"the demo failed: {problem}", file=sys.stderr)
        sys.exit(1)


@contextlib.contextmanager
def _cluster(directory: Path, nodes: int) -> Iterator[LocalCluster]:
    if LocalCluster.exists(directory):
        cluster = LocalCluster.open(directory)
        if port := next(filter(None, (node.taken_port() for node in cluster.nodes)), None):
            raise PortTaken(
                f"port {port} is in use. If this demo is running in another terminal, run `."
                f" {directory}/{ENVIRONMENT_FILE}` to use it, or stop it first"
            )
        print(f"resuming the demonstration cluster of {len(cluster.nodes)} nodes in {directory}/")
        with cluster:
            cluster.start()
            cluster.wait_listening(STARTUP_S)
            yield cluster
        return
    print(f"creating a demonstration cluster of {nodes} nodes in {directory}/ (certificates, configurations)")
    with new_cluster(directory, nodes, _ports(nodes)) as cluster:
        yield cluster


def new_cluster(directory: Path, nodes: int, ports: Sequence[int]) -> LocalCluster:
    """Create and start a cluster, retrying with other ports if another program takes one first."""
    for draw in range(DRAWS):
        cluster = LocalCluster.create(directory, nodes, ports=ports if draw == 0 else ())
        cluster.start()
        try:
            cluster.wait_listening(STARTUP_S, metrics=True)
        except PortTaken as taken:
            cluster.destroy()
            if draw == DRAWS - 1:
                raise
            print(f"{taken}: choosing other ports")
        except BaseException:
            cluster.stop()
            raise
        else:
            return cluster
    raise AssertionError("unreachable: the last attempt to choose ports either returns or raises")


def _ports(nodes: int) -> list[int]:
    """Return 8200-8202 for the first node, 8210-8212 for the second and so on, or random ports if any is in use."""
    wanted = [8200 + 10 * node + port for node in range(nodes) for port in range(3)]
    with contextlib.ExitStack() as stack:
        try:
            for port in wanted:
                probe = stack.enter_context(socket.socket())
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                probe.bind((LOOPBACK, port))
        except OSError:
            return free_ports(len(wanted))
    return wanted


@dataclass(frozen=True)
class NodeState:
    """One row of the status table."""

    node_id: str
    address: str
    pid: str
    role: str
    seal: str


class Demo:
    """Operates the demo cluster."""

    def __init__(self, cluster: LocalCluster) -> None:
        self.cluster = cluster
        cluster.ready_s = STARTUP_S
        self.shares_file = cluster.directory / SHARES_FILE
        self.environment_file = cluster.directory / ENVIRONMENT_FILE
        self._ended_at: dict[str, float] = {}

    def bring_up(self) -> None:
        """Initialize the cluster if necessary, unseal every node, run sample commands, and print instructions."""
        if not exists(self.shares_file):
            self._initialize()
        shares = self.shares_file.read_text().split()
        for node in self.cluster.nodes:
            self.cluster.unseal(node, shares)
            print(f"{node.node_id} unsealed")
        print(f"{self.cluster.wait_serving(STARTUP_S).node_id} leads")
        self._enable_audit_log()
        for marker, arguments in self._setup_steps().items():
            if exists(marker) and self._show(*arguments):
                marker.unlink()
        self._show("kv", "get", "secret/myapp/db")
        self._show("operator", "raft", "list-peers")
        self._print_lines_to_paste()

    def follow(self) -> None:
        """Show the nodes' states until interrupted, and restart nodes that exit."""
        interactive = sys.stdout.isatty()
        shown: list[NodeState] = []
        while True:
            self._restart_ended_nodes()
            states = [self._state(node) for node in self.cluster.nodes]
            if states != shown:
                if interactive and shown:
                    print(f"\x1b[{len(states) + 1}A\x1b[J", end="")
                print(_table(states), flush=True)
                shown = states
            time.sleep(REFRESH_S)

    def _setup_steps(self) -> dict[Path, Sequence[str]]:
        """Return a new cluster's commands, each by a file that exists until a run has completed it."""
        certs = self.cluster.certs_dir
        steps = {
            "ca": ("operator", "pki", "import-ca", f"-cert={certs / 'ca.crt'}", f"-key={certs / 'ca.key'}"),
            "secret": ("kv", "put", "secret/myapp/db", "username=admin", "password=correct-horse-battery-staple"),
        }
        return {self.cluster.directory / f"pending-{name}": arguments for name, arguments in steps.items()}

    def _initialize(self) -> None:
        try:
            result = self.cluster.initialize(shares=5, threshold=3)
        except errors.AlreadyInitialized:
            raise LocalClusterError(
                f"{self.shares_file} is missing, so the demo cannot unseal its nodes; rm -r"
                f" {self.cluster.directory} starts over"
            ) from None
        for marker in self._setup_steps():
            marker.touch()
        _write_private(self.shares_file, "".join(f"{share}\n" for share in result.shares))
        environment = {
            "HOLDFAST_ADDR": ",".join(self.cluster.addresses),
            "HOLDFAST_CACERT": str(self.cluster.ca_file.resolve()),
            "HOLDFAST_TOKEN": result.root_token,
            **{f"NODE_{number}": node.api_address for number, node in enumerate(self.cluster.nodes, 1)},
        }
        exports = "".join(f"export {name}={shlex.quote(value)}\n" for name, value in environment.items())
        path = f'export PATH={shlex.quote(str(Path(sys.executable).parent))}:"$PATH"\n'
        _write_private(self.environment_file, exports + path)
        print("\ninitialised with 5 shares, any 3 of which unseal a node; they are shown this once:\n")
        for number, share in enumerate(result.shares, 1):
            print(f"  share {number}  {share}")
        print(f"\n  root token  {result.root_token}\n")
        _warn(
            "WARNING: for this demonstration ONLY, the shares and the root token are also stored in"
            f" {self.cluster.directory}/ (mode 0600).\nOn a real cluster, give each share to a different"
            " person and store none of them with the data."
        )

    def _enable_audit_log(self) -> None:
        """Enable a small, rotated audit log for audit search, unless the cluster has had one."""
        folder = self.cluster.directory.resolve() / AUDIT_FOLDER
        folder.mkdir(mode=0o700, exist_ok=True)
        if not any(folder.iterdir()):
            options = f"file_path={folder}/{{node_id}}.log", "rotate_bytes=16MiB", "rotate_max_files=4"
            self._show("audit", "enable", "-path=demo", "file", *options)

    def _show(self, *arguments: str) -> bool:
        """Print and run a `holdfast` command, and return whether it succeeded."""
        print(f"\n$ holdfast {shlex.join(arguments)}", flush=True)
        environment = {**os.environ, "HOLDFAST_CONTEXT": "", **_exports(self.environment_file)}
        result = subprocess.run(  # noqa: S603
            [sys.executable, "-P", "-m", "holdfast.client.cli.main", *arguments], env=environment, check=False
        )
        return result.returncode == 0

    def _print_lines_to_paste(self) -> None:
        victim = self.cluster.nodes[0]
        directory = self.cluster.directory
        print(f"""
Web UI: https://{self.cluster.nodes[-1].api_address}/ui/
  Log in with HOLDFAST_TOKEN from {self.environment_file}. The browser warns because it does not know the demo's CA.

To talk to it, paste in another terminal, in this folder:

  . {self.environment_file}
  holdfast kv put secret/myapp/api key=s3cr3t
  holdfast kv get secret/myapp/api
  holdfast audit search -path='secret/*'
  holdfast operator raft list-peers

Kill a node, see the others go on, and unseal it once it has been started again (after {RESTART_AFTER_S:.0f} s):

  kill -9 $(cat {directory}/{victim.node_id}/pid)
  holdfast kv get secret/myapp/api
  head -3 {self.shares_file} | while read share; do
    echo "$share" | holdfast operator unseal -address={victim.api_address} -; done

Ctrl-C stops the cluster.
""")

    def _restart_ended_nodes(self) -> None:
        now = time.monotonic()
        for node in self.cluster.nodes:
            if node.running:
                self._ended_at.pop(node.node_id, None)
            elif now - self._ended_at.setdefault(node.node_id, now) >= RESTART_AFTER_S:
                node.start()

    def _state(self, node: LocalNode) -> NodeState:
        pid = str(node.process.pid) if node.running and node.process is not None else "-"
        if not node.running:
            return NodeState(node.node_id, node.api_address, pid, "down", f"restarts in {RESTART_AFTER_S:.0f} s")
        try:
            with self.cluster.client(node.api_address, timeout_s=REFRESH_S) as client:
                status = client.sys.seal_status()
        except errors.HoldfastError:
            return NodeState(node.node_id, node.api_address, pid, "starting", "no response yet")
        if not status.initialized:
            return NodeState(node.node_id, node.api_address, pid, status.role, "not initialised")
        seal = f"SEALED ({status.progress} of {status.threshold} shares submitted)" if status.sealed else "unsealed"
        return NodeState(node.node_id, node.api_address, pid, status.role, seal)


def _table(states: Sequence[NodeState]) -> str:
    rows = [f"{state.node_id:<8} {state.address:<16} {state.pid:<8} {state.role:<10} {state.seal}" for state in states]
    return "\n".join([f"{time.strftime('%H:%M:%S')} {'address':<16} {'pid':<8} {'role':<10} seal", *rows])


def _exports(file: Path) -> dict[str, str]:
    lines = (line.removeprefix("export ") for line in file.read_text().splitlines())
    pairs = (line.partition("=") for line in lines if line.startswith("HOLDFAST_"))
    return {name: shlex.split(value)[0] for name, _, value in pairs}


def _write_private(path: Path, text: str) -> None:
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    with os.fdopen(descriptor, "w") as file:
        file.write(text)


def _warn(text: str) -> None:
    colour = sys.stdout.isatty() and not os.environ.get("NO_COLOR")
    print(f"\x1b[1;31m{text}\x1b[0m" if colour else text)
    print()


def _interrupt(_number: int, _frame: object) -> None:
    raise KeyboardInterrupt


if __name__ == "__main__":
    main()
