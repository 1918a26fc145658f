"""Runs the corpus against one product, and records what each case did."""

import contextlib
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import traceback
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from string import Template
from typing import Any, NamedTuple

from support.command_comparison import corpus, objects
from support.command_comparison.corpus import Case
from support.differential.servers import prepare_cluster
from support.processes.command import CommandResult, run_as_vault
from support.processes.running import eventually, started_cluster
from support.servers.vault_server import vault_command
from support.vault.vault_snapshots import Api, RaftVault

_ONE_COMMAND = re.compile(r"vault [^|;&<>(`~\n]*")


class Observation(NamedTuple):
    """What a case did."""

    code: int
    out: str
    err: str
    requests: list[str]
    """The operations, paths and parameter names that the audit log recorded, which decide the rights it needs."""
    state: dict[str, Any]
    """The data of each probe afterwards, or None."""


class Product:
    """An uninitialized server, and its command."""

    def __init__(self, api: Api, program: str, directory: Path, ca_file: Path) -> None:
        self._api = api
        self._directory = directory
        self._is_ours = program != vault_command()
        self._log = directory / "audit.log"
        self._logged_bytes = 0
        for name in ("bin", "shared", "ca"):
            (directory / name).mkdir()
        (directory / "bin/vault").symlink_to(program)
        self._environment = {
            "PATH": f"{directory}/bin:{os.environ['PATH']}",
            "LANG": "C.UTF-8",
            "TZ": "UTC",
            "VAULT_ADDR": api.url,
            "VAULT_CACERT": str(ca_file),
            "CA_FILE": str(shutil.copy(ca_file, directory / "ca")),
            "CA_DIRECTORY": str(directory / "ca"),
            "SHARED": str(directory / "shared"),
        }

    def observe(self, cases: Sequence[Case]) -> dict[str, Observation]:
        """Run the cases between those that initialize the server and those that replace its keys."""
        observed: dict[str, Observation] = {}
        self._run_all(corpus.FIRST, observed)
        self._prepare(json.loads((self._directory / "shared/init.json").read_text())["root_token"])
        self._run_all(corpus.WITHOUT_AUDIT, observed)
        self._run_audited(cases, observed)
        self._run_all(corpus.LAST, observed)
        return observed

    def observe_alone(self, cases: Sequence[Case]) -> dict[str, Observation]:
        """Initialize the server without its command, and run only these cases."""
        keys = self._api.call("PUT", "sys/init", {"secret_shares": 1, "secret_threshold": 1})
        self._api.call("PUT", "sys/unseal", {"key": keys["keys_base64"][0]})
        self._prepare(keys["root_token"])
        observed: dict[str, Observation] = {}
        self._run_audited(cases, observed)
        return observed

    def _prepare(self, root_token: str) -> None:
        self._api.token = self._environment["VAULT_TOKEN"] = root_token
        eventually(lambda: self._api.request("GET", "sys/mounts").ok, "the server is active")
        objects.prepare(self._api)

    def _run_audited(self, cases: Sequence[Case], observed: dict[str, Observation]) -> None:
        self._api.write("sys/audit/requests", type="file", options={"file_path": str(self._log)})
        self._run_all(cases, observed)
        self._api.call("DELETE", "sys/audit/requests")

    def _run_all(self, cases: Iterable[Case], observed: dict[str, Observation]) -> None:
        for case in cases:
            name = f"{case.name} (again)" if case.name in observed else case.name
            observed[name] = self._run(case, f"n{len(observed):04}")

    def _run(self, case: Case, name: str) -> Observation:
        place = objects.Place(self._api, name, self._directory / name)
        place.directory.mkdir()
        (place.directory / "policy.hcl").write_text(objects.POLICY)
        (place.directory / "request.json").write_text('{"data": {"a": "new"}}')
        kind = objects.KINDS[case.kind]
        variables = objects.create(kind, case.state, place)
        self._read_requests()
        home = str(place.directory)
        result = self._execute(case.script, self._environment | variables | {"HOME": home, "DIR": home})
        requests = self._read_requests()
        state = {probe: self._probe(Template(probe).substitute(variables)) for probe in kind.probes}
        if kind.end:
            objects.remove(place)
        if "sys/audit" in kind.probes:
            self._disable_other_devices()
        text = json.dumps([result.code, result.out, result.err, requests, state])
        return Observation(*json.loads(text.replace(str(self._directory), "ROOT").replace(name, "NAME")))

    def _disable_other_devices(self) -> None:
        """Disable what an empty `-path` has enabled. With two devices, a response does not wait for this log."""
        for path in self._probe("sys/audit").keys() - {"requests/"}:
            self._api.call("DELETE", f"sys/audit/{path}")

    def _execute(self, script: str, environment: dict[str, str]) -> CommandResult:
        if self._is_ours and _ONE_COMMAND.fullmatch(script):  # saves the start of a process
            words = shlex.split(Template(script).substitute(environment))
            try:
                return run_as_vault(environment, Path(environment["HOME"]), *words[1:])
            except Exception:  # noqa: BLE001  as the process would end
                return CommandResult(1, "", traceback.format_exc(-3))
        result = subprocess.run(
            ["bash", "-c", script],
            env=environment,
            cwd=environment["HOME"],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )
        return CommandResult(result.returncode, result.stdout, result.stderr)

    def _probe(self, request: str) -> Any:
        path, _, parameter = request.partition(" ")
        name, _, value = parameter.partition("=")
        response = self._api.request("POST", path, {name: value}) if name else self._api.request("GET", path)
        return response.json().get("data")

    def _read_requests(self) -> list[str]:
        """Return the requests that were audited since the last call."""
        if not self._log.exists():
            return []
        with self._log.open("rb") as log:
            log.seek(self._logged_bytes)
            entries = [json.loads(line) for line in log]
            self._logged_bytes = log.tell()
        requests = [entry["request"] for entry in entries if entry.get("type") == "request"]
        return [
            " ".join([each["operation"], each.get("path", ""), *sorted(each.get("data") or ())]) for each in requests
        ]


@contextlib.contextmanager
def start_products(directory: Path) -> Iterator[tuple[Product, Product]]:
    """Yield Vault and Holdfast, each with one Raft node."""
    for name in ("vault", "holdfast"):
        (directory / name).mkdir()
    vault = RaftVault(directory / "vault", "", "raft")
    with contextlib.ExitStack() as stack:
        stack.callback(vault.close)
        stack.callback(vault.stop)
        vault.launch(vault_command())
        cluster = stack.enter_context(started_cluster(1, prepare_cluster))
        stack.callback(cluster.nodes[0].kill)
        api = Api(f"https://{cluster.nodes[0].api_address}", "", cluster.ca_file)
        stack.callback(api.close)
        program = str(Path(sys.executable).with_name("holdfast-vault"))
        yield (
            Product(vault, vault_command(), directory / "vault", cluster.ca_file),
            Product(api, program, directory / "holdfast", cluster.ca_file),
        )
