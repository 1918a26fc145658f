"""A user's machine: a home directory, the installed programs, and a token with only the rights that one needs."""

import json
import os
from pathlib import Path

from support.checkout import ROOT
from support.manual.page_shell import PageShell
from support.processes.running import Running
from support.pytest_plugins.prerequisites import require
from support.vault.vault_snapshots import Api

SOURCES = ROOT / "tests/clients/programs"
JAVA_OPTIONS = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"
"""They shorten the startup."""


class Workstation(PageShell):
    """A shell with Vault's variables. api: has the root token, for the setup and the checks."""

    def __init__(self, home: Path, running: Running, api: Api) -> None:
        self.api = api
        self.installed = Path(require("programs"))
        self.ca_file = running.cluster.ca_file
        url = f"https://{running.cluster.nodes[0].api_address}"
        environment = {
            "HOME": str(home),
            "LANG": "C.UTF-8",
            "PATH": f"{self.installed}/conda/bin:{self.installed}/ansible/bin:{os.environ['PATH']}",
            "VAULT_ADDR": url,
            "VAULT_CACERT": str(self.ca_file),
        }
        super().__init__(home, url, environment)

    def grant(self, rules: dict[str, str]) -> None:
        """Write the policy `app`, and use a token that has it. rules: the capabilities, by path."""
        policy = {"path": {path: {"capabilities": names.split()} for path, names in rules.items()}}
        self.api.write("sys/policies/acl/app", policy=json.dumps(policy))
        self.environment["VAULT_TOKEN"] = self.api.write("auth/token/create", policies=["app"])["auth"]["client_token"]

    def use_approle(self) -> None:
        """Replace the token with ROLE_ID and SECRET_ID."""
        role = "auth/approle/role/app"
        self.api.write("sys/auth/approle", type="approle")
        self.api.write(role, token_policies=["app"], token_ttl="1h")
        del self.environment["VAULT_TOKEN"]
        self.environment["ROLE_ID"] = self.api.read(f"{role}/role-id")["role_id"]
        self.environment["SECRET_ID"] = self.api.write(f"{role}/secret-id")["data"]["secret_id"]

    def run_failing(self, command: str) -> str:
        """Return the output of a command that must fail."""
        return self.run(f"! {command} 2>&1")

    def run_java(self, framework: str, program: str, *arguments: str) -> str:
        """Compile and run a program in tests/clients/programs, with a trust store for the cluster's CA."""
        classes = f"-cp '.:{SOURCES / framework}:{self.installed / framework}/*'"
        trust = "-Djavax.net.ssl.trustStore=trust.p12 -Djavax.net.ssl.trustStorePassword=public"
        return self.run(
            f"export JAVA_TOOL_OPTIONS='{JAVA_OPTIONS}'\n"
            f"keytool -importcert -noprompt -file {self.ca_file} -keystore trust.p12 -storepass public\n"
            f"javac -proc:none -d . {classes} {SOURCES / framework / program}.java\n"
            f"java {classes} {trust} {program} {' '.join(arguments)}"
        )
