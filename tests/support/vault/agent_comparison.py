"""Runs a generated configuration under an agent in real time, breaks one input, and judges the other credentials."""

import contextlib
import json
import os
import random
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import psycopg
from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from support.processes.running import Running, eventually
from support.servers.postgres import Postgres
from support.servers.vault_server import vault_command

FAULTS = ("unreachable", "hanging", "denied", "deleted", "slow")
BROKEN = "broken"
ROTATED = "rotated"
"""A static role that is rotated by hand. Vault Agent waits for the scheduled rotation, so its copy is not judged."""

DURATION_S = 70
"""Both agents replace the certificate and the login `replaced` once in this time."""

CHANGES_S = {"kv2": 15, "kv1": 28, ROTATED: 35}
"""When each secret changes. No two inputs change together, so the number of reloads does not depend on a race."""

ARRIVAL_S = 20
"""How long a change may take to reach its file."""

_STARTS = threading.Semaphore(3)
"""Limits the agents that start together, so that they do not starve the node and the running ones."""

_ROLES = {"renewed": ("30s", "1h"), "replaced": ("30s", "50s"), BROKEN: ("10s", "10s")}
_CREATE = """CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'"""
_HOLDFAST = str(Path(sys.executable).with_name("holdfast"))


@dataclass(frozen=True, kw_only=True)
class Case:
    """templates: the inputs of each. is_early: the fault precedes the agent's start."""

    seed: int
    fault: str
    breaks_kv: bool
    is_early: bool
    token_ttl: str
    has_namespace: bool
    templates: list[list[str]]

    def is_judged(self, inputs: list[str]) -> bool:
        return inputs != [BROKEN]


def generate(seed: int) -> Case:
    rng = random.Random(seed)
    fault = FAULTS[seed % len(FAULTS)]
    breaks_kv = fault in ("denied", "deleted") and rng.random() < 0.7
    is_early = rng.random() < 0.3
    healthy = ["kv1", "kv2", "renewed", "replaced", "certificate"]
    templates = [[BROKEN], *(rng.sample(healthy, rng.randint(1, 2)) for _ in range(rng.randint(3, 5)))]
    rng.shuffle(templates)
    templates.append([ROTATED])
    return Case(
        seed=seed,
        fault=fault,
        breaks_kv=breaks_kv,
        is_early=is_early,
        token_ttl=rng.choice(["30s", "1h"]),
        has_namespace=rng.random() < 0.5,
        templates=templates,
    )


class Trial:
    """One case with its own mounts and token. program: "vault" or "holdfast" for an agent, or "run"."""

    def __init__(self, case: Case, program: str, running: Running, database: Postgres, folder: Path) -> None:
        self.case = case
        self.program = program
        self.problems: dict[str, str] = {}
        self.reloads: dict[int, int] = {}
        self._running = running
        self._database = database
        self._name = f"{program}-{case.seed}"
        self._namespace = f"team-{self._name}" if case.has_namespace else ""
        self._admin = running.client(namespace=self._namespace, timeout_s=120)
        self._home = folder / self._name
        self._policy = f'path "{self._name}/*" {{ capabilities = ["read", "update"] }}\n'
        self._judged = {index: inputs for index, inputs in enumerate(case.templates) if case.is_judged(inputs)}
        if program == "vault":
            del self._judged[case.templates.index([ROTATED])]
        if program == "run":
            self._judged = {0: ["renewed"]}
        self._changed_s: dict[str, float] = {}
        self._prepare()

    def run(self) -> None:
        is_early = self.case.is_early and self.program != "run"  # it does not start without all its secrets
        with self._admin, socket.socket() as silent:
            silent.bind(("127.0.0.1", 0))
            if is_early:
                self._break(silent)
            with self._started():
                files = self._judged if is_early or self.program == "run" else range(len(self.case.templates))
                eventually(lambda: all((self._home / str(index)).exists() for index in files), f"{self._name} renders")
                if not is_early:
                    self._break(silent)
                self._observe()

    def _write(self, path: str, /, **data: object) -> None:
        self._admin.logical.write(f"{self._name}/{path}", data)

    def _put(self, name: str, value: str) -> None:
        if name == ROTATED:
            self._write(f"database/rotate-role/{name}")
        elif name == "kv1":
            self._write("kv/kv1", value=value, ttl="4s")  # Vault Agent does not poll it at the interval
        else:
            self._write(f"kv-v2/data/{name}", data={"value": value})

    def _path(self, name: str) -> str:
        if name == ROTATED:
            return f"{self._name}/database/static-creds/{name}"
        is_versioned = name == "kv2" or (name == BROKEN and self.case.breaks_kv)
        folder = "kv-v2/data" if is_versioned else "kv" if name == "kv1" else "database/creds"
        return f"{self._name}/{folder}/{name}"

    def _prepare(self) -> None:
        self._home.mkdir()
        if self._namespace:
            with self._running.client(timeout_s=120) as root:
                root.logical.write(f"sys/namespaces/{self._namespace}", {})
        for engine in ("database", "pki"):
            self._admin.logical.write(f"sys/mounts/{self._name}/{engine}", {"type": engine})
        for mount, version in (("kv", "1"), ("kv-v2", "2")):
            settings = {"type": "kv", "options": {"version": version}}
            self._admin.logical.write(f"sys/mounts/{self._name}/{mount}", settings)
        for name in ("kv2", "kv1", BROKEN):
            self._put(name, "old")
        for name, (ttl, max_ttl) in _ROLES.items():
            self._write(f"database/config/{name}", **self._database.config, verify_connection=False)
            self._write(
                f"database/roles/{name}", db_name=name, creation_statements=[_CREATE], default_ttl=ttl, max_ttl=max_ttl
            )
        self._database.sql(f'CREATE ROLE "{self._name}" LOGIN')
        self._write(f"database/config/{ROTATED}", **self._database.config)
        self._write(f"database/static-roles/{ROTATED}", db_name=ROTATED, username=self._name, rotation_period="720h")
        self._write("pki/root/generate/internal", common_name="Root", key_type="ec", ttl="10h")
        self._write("pki/roles/web", allow_any_name=True, key_type="ec", ttl="60s")
        self._admin.logical.write(f"sys/policies/acl/{self._name}", {"policy": self._policy})

    def _action(self, name: str) -> str:
        if name == "certificate":
            call = f'pkiCert "{self._name}/pki/issue/web" "common_name=example.com"'
            return "{{ with " + call + " }}\n{{ .Cert }}{{ .Key }}{{ end }}"
        return f'{{{{ (secret "{self._path(name)}").Data{".data" * ("/data/" in self._path(name))} | toJSON }}}}'

    def _command(self) -> list[str]:
        if self.program == "run":
            script = """echo '{"username":"'$USERNAME'","password":"'$PASSWORD'"}' > new; mv new 0; exec sleep 600"""
            other = f"{self._path(BROKEN).replace('/data/', '/')}#{'value' if self.case.breaks_kv else 'username'}"
            flags = ["-on-change=restart", f"-env=OTHER={other}", f"-secret={self._path('renewed')}"]
            return [_HOLDFAST, "run", *flags, "--", "sh", "-c", script]
        blocks = [
            'auto_auth { method "token_file" { config = { token_file_path = "token" } } }',
            'template_config { static_secret_render_interval = "3s" }',
        ]
        for index, inputs in enumerate(self.case.templates):
            contents = json.dumps("|".join(map(self._action, inputs)))
            command = f"echo >> {index}.reloads"
            blocks.append(f'template {{\ndestination = "{index}"\ncontents = {contents}\ncommand = "{command}"\n}}')
        (self._home / "agent.hcl").write_text("\n".join(blocks))
        return [vault_command() if self.program == "vault" else _HOLDFAST, "agent", "-config=agent.hcl"]

    @contextlib.contextmanager
    def _started(self) -> Iterator[None]:
        with contextlib.ExitStack() as stack:
            with _STARTS:
                settings = {"policies": [self._name], "period": self.case.token_ttl}
                token = self._admin.logical.write("auth/token/create", settings).auth["client_token"]
                stack.enter_context(self._process(token))

                def has_started() -> bool:
                    """On a busy machine, the start can take longer than the token lasts."""
                    self._admin.logical.write("auth/token/renew", {"token": token})
                    return bool((self._home / "log").stat().st_size) or (self._home / "0").exists()

                eventually(has_started, f"{self._name} starts", 180, every_s=1)
            yield

    @contextlib.contextmanager
    def _process(self, token: str) -> Iterator[None]:
        (self._home / "token").write_text(token)
        environment = {
            "HOME": str(self._home),
            "PATH": os.environ["PATH"],
            "CHECKPOINT_DISABLE": "1",
            "PYTHONPATH": os.environ.get("PYTHONPATH", ""),  # selects the copy that has a mutant
            "VAULT_ADDR": f"https://{self._running.cluster.addresses[0]}",
            "VAULT_CACERT": str(self._running.cluster.ca_file.resolve()),
            "VAULT_NAMESPACE": self._namespace,
            "HOLDFAST_TOKEN": token,
        }
        with (
            (self._home / "log").open("w") as log,
            subprocess.Popen(self._command(), cwd=self._home, env=environment, stdout=log, stderr=log) as process,
        ):
            try:
                yield
                assert process.poll() is None, f"{self._name} has exited: see {self._home}/log"
            finally:
                process.terminate()

    def _break(self, silent: socket.socket) -> None:
        match self.case.fault:
            case "denied":
                policy = self._policy + f'path "{self._path(BROKEN)}" {{ capabilities = ["deny"] }}'
                self._admin.logical.write(f"sys/policies/acl/{self._name}", {"policy": policy})
            case "deleted":
                self._admin.logical.delete(self._path(BROKEN).replace("/creds/", "/roles/"))
            case "slow":
                # In a shared database, the slow statement would also delay the renewals of the other inputs.
                self._database.sql(f'CREATE DATABASE "{self._name}"')
                self._repoint(self._database.url.replace("/postgres?", f"/{self._name}?"))
                statements = ["SELECT pg_sleep(7)", _CREATE]
                self._write(f"database/roles/{BROKEN}", db_name=BROKEN, creation_statements=statements)
            case fault:
                if fault == "hanging":
                    silent.listen()
                self._repoint(self._database.url.replace(str(self._database.port), str(silent.getsockname()[1])))

    def _repoint(self, url: str) -> None:
        config = self._database.config | {"connection_url": url, "verify_connection": False}
        self._write(f"database/config/{BROKEN}", **config)

    def _observe(self) -> None:
        began_s = time.monotonic()
        while (age_s := time.monotonic() - began_s) < DURATION_S and not self.problems:
            for name, at_s in CHANGES_S.items():
                if age_s >= at_s and name not in self._changed_s:
                    self._put(name, "new")
                    self._changed_s[name] = time.monotonic()
            for index, inputs in self._judged.items():
                for name, text in zip(inputs, (self._home / str(index)).read_text().split("|"), strict=True):
                    if name != BROKEN and not self._works(name, text):
                        self.problems.setdefault(f"{name} in template {index}", f"fails after {age_s:.0f} s")
            time.sleep(3)  # the sampling interval
        for index in self._judged:
            file = self._home / f"{index}.reloads"
            self.reloads[index] = len(file.read_text()) if file.exists() else 0

    def _works(self, name: str, text: str) -> bool:
        if name == "certificate":
            certificate = x509.load_pem_x509_certificate(text.encode())
            fits = certificate.public_key() == load_pem_private_key(text.encode(), None).public_key()
            return fits and datetime.now(UTC) < certificate.not_valid_after_utc
        data = json.loads(text)
        is_due = name in self._changed_s and time.monotonic() > self._changed_s[name] + ARRIVAL_S
        if "value" in data:
            return data["value"] == "new" or not is_due
        if name in self._changed_s and not is_due:
            return True
        try:
            return bool(self._database.sql("SELECT 1", user=data["username"], password=data["password"]))
        except psycopg.OperationalError:
            return False
