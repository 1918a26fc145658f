"""Runs Terraform on many independent resources at once, and attributes each error and change to its resource."""

import json
import os
import subprocess
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from support.pytest_plugins.prerequisites import require

ERROR = "error"
Outcome = dict[str, dict[str, str]]
"""By resource address, a description of each attribute that would change, or of the error under the key ERROR."""

_PROVIDER = "registry.terraform.io/hashicorp/vault"
_SUFFIX = ".tf.json"


class Workspace:
    """A folder with one file for each resource. environment: the server's address and token."""

    def __init__(self, folder: Path, environment: Mapping[str, str]) -> None:
        folder.mkdir(exist_ok=True)
        self.folder = folder
        # An override needs no `terraform init`, and spares each run the checksum of the provider.
        (provider,) = Path(require("terraform-provider-vault"), _PROVIDER).glob("*/*")
        settings = folder / "terraformrc"
        settings.write_text(f'provider_installation {{\n dev_overrides {{\n "{_PROVIDER}" = "{provider}"\n }}\n}}\n')
        self._environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(folder),
            "TF_CLI_CONFIG_FILE": str(settings),
            "CHECKPOINT_DISABLE": "1",
            "GOGC": "400",
            "VAULT_MAX_RETRIES": "0",
            "TERRAFORM_VAULT_MAX_TTL": "86400",
            **environment,
        }

    def schemas(self) -> dict[str, Any]:
        """Return the block of each resource type, by its name without `vault_`."""
        (self.folder / "main.tf").write_text('provider "vault" {}\n')
        schemas = json.loads(self._run("providers", "schema", "-json"))["provider_schemas"][_PROVIDER]
        return {name.removeprefix("vault_"): schema["block"] for name, schema in schemas["resource_schemas"].items()}

    def add(self, address: str, arguments: Mapping[str, Any], import_id: str = "") -> None:
        """Add a resource to the configuration, and an import block if there is an ID."""
        kind, label = address.split(".")
        imports = {"import": [{"to": address, "id": import_id}]} if import_id else {}
        (self.folder / f"{address}{_SUFFIX}").write_text(json.dumps({"resource": {kind: {label: arguments}}} | imports))

    def state(self) -> dict[str, Any]:
        """Return the attributes of each resource in the state."""
        file = self.folder / "terraform.tfstate"
        resources = json.loads(file.read_text())["resources"] if file.exists() else ()
        return {
            f"{resource['type']}.{resource['name']}": instance["attributes"]
            for resource in resources
            for instance in resource["instances"]
        }

    def apply(self) -> Outcome:
        """Create and update the resources. An error in the plan stops all of them."""
        events = self._events("apply", "-auto-approve", "-refresh=false")
        errors = _errors_in(events)
        has_stopped = errors and not any(event["type"] == "apply_start" for event in events)
        return _unfinished(self._addresses() - (set() if has_stopped else self.state().keys()), errors) | errors

    def destroy(self) -> Outcome:
        """Delete the objects, but keep them in the state, as if someone had deleted them outside Terraform."""
        file = self.folder / "terraform.tfstate"
        state = file.read_bytes()
        errors = _errors_in(self._events("destroy", "-auto-approve", "-refresh=false"))
        outcome = _unfinished(self.state(), errors) | errors
        file.write_bytes(state)
        return outcome

    def plan(self) -> Outcome:
        """Return the changes that a plan has, apart from imports."""
        planned, errors = self._plan()
        changes = {address: _describe(change) for address, change in planned.items()}
        outcome = _unfinished(self._addresses() - changes.keys(), errors) | changes | errors
        return {address: found for address, found in outcome.items() if found}

    def preview(self) -> tuple[dict[str, set[str]], Outcome]:
        """Return, by address, the changed arguments that would replace a resource, and the provider's errors."""
        planned, errors = self._plan("-refresh=false")
        paths = {address: change.get("replace_paths", ()) for address, change in planned.items()}
        return {address: {path[0] for path in paths[address]} for address in paths}, errors

    def _plan(self, *options: str) -> tuple[dict[str, Any], Outcome]:
        """Return each resource's change in Terraform's JSON format, and the errors."""
        (self.folder / "plan").unlink(missing_ok=True)
        errors = _errors_in(self._events("plan", "-out=plan", *options))
        planned = json.loads(self._run("show", "-json", "plan") or "{}").get("resource_changes", ())
        return {item["address"]: item["change"] for item in planned}, errors

    def _addresses(self) -> set[str]:
        return {file.name.removesuffix(_SUFFIX) for file in self.folder.glob(f"*{_SUFFIX}")}

    def _events(self, *words: str) -> list[dict[str, Any]]:
        """Run a command, and return its machine-readable output."""
        # Concurrent requests would make some of Vault's outcomes depend on timing.
        return [json.loads(line) for line in self._run(*words, "-json", "-parallelism=1").splitlines()]

    def _run(self, *words: str) -> str:
        command = [require("terraform"), *words]
        ended = subprocess.run(
            command, env=self._environment, cwd=self.folder, capture_output=True, text=True, timeout=1800, check=False
        )
        assert "panic:" not in ended.stderr, ended.stderr
        return ended.stdout


def _errors_in(events: Iterable[Mapping[str, Any]]) -> Outcome:
    """Return a command's errors. Those that name no resource are under the address ""."""
    errors: Outcome = {}
    for event in events:
        if event["@level"] == "error" and (found := event.get("diagnostic")):
            address = found.get("address") or found.get("range", {}).get("filename", "").removesuffix(_SUFFIX)
            error = errors.setdefault(address, {ERROR: ""})
            error[ERROR] += " ".join(f"{found['summary']} {found['detail']}".split()) + " "
    return errors


def _unfinished(addresses: Iterable[str], errors: Outcome) -> Outcome:
    general = errors.pop("", {ERROR: "Terraform stopped at another resource's error"})
    return dict.fromkeys(addresses, general)


def _describe(change: Mapping[str, Any]) -> dict[str, str]:
    if change["actions"] == ["no-op"]:
        return {}
    before, after, action = change["before"], change["after"], " and ".join(change["actions"])
    if before is None or after is None:
        return {action: "the whole resource"}
    return {action: "", **dict(_differences(before, after))}


def _differences(before: Mapping[str, Any], after: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    for name, new in after.items():
        match before.get(name), new:
            case [dict(old_block)], [dict(new_block)]:
                yield from ((f"{name}.{inner}", text) for inner, text in _differences(old_block, new_block))
            case old, _ if old != new:
                yield name, f"{old!r:.200} -> {new!r:.200}"
