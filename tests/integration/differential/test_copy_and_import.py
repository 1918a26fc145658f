"""The API copy and the snapshot import of one Vault give the same objects and the same findings."""

import contextlib
import random
import re
from collections.abc import Iterator
from typing import Any

import pytest
from support.differential import Servers
from support.differential.imported_read_back import SampleWriter
from support.differential.read_back import list_parameters, load_cases, served_everywhere
from support.processes.command import Holdfast
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import running_cluster
from support.vault.imported_engines import differences
from support.vault.vault_snapshots import Api, raft_vault

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]

COPIED = {
    "auth-approle": r"role/sample$",
    "auth-cert": r"certs/|config$",
    "auth-jwt": r"role/|config$",
    "auth-kubernetes": r"role/|config$",
    "auth-ldap": r"groups/|users/",
    "auth-token": r"roles/",
    "auth-userpass": r"users/sample$",
    "database": r"/roles/",
    "identity": r"(entity|group)/name/|oidc/(key|role)/",
    "pki": r"/roles/",
    "ssh": r"/roles/",
    "sys": r"mounts/|auth/|cors|rate-limit/|polic",
}
"""For each read-back file, the paths whose objects Vault's API returns."""

ASSIGNED = ("id", "uuid", "accessor", "creation_time", "created_time", "last_update_time", "modify_index")
WITHOUT_EFFECT = ("options", "delegated_auth_accessors")
"""The copy reports a mount's options as a manual step, and Vault's tuning response lacks the accessors."""


def write_samples(servers: Servers, vault: Api, count: int | None, stack: contextlib.ExitStack) -> Iterator[str]:
    """Set and clear `count` parameters of each file, or all of them. Yield the paths of the objects."""
    with servers.compare("read-back") as api:
        served = served_everywhere(api)
    writer = SampleWriter(vault)
    for file, pattern in COPIED.items():
        cases = stack.enter_context(load_cases(file))
        parameters = [item for item in list_parameters(cases, *served) if re.search(pattern, item[0])]
        assert parameters, file
        random.Random(file).shuffle(parameters)
        for parameter in parameters[:count]:
            yield from (path for path, _ in writer.write(cases, *parameter))


def write_special_cases(vault: Api) -> list[str]:
    """Create an object for each rule that changes or reports something. Return the paths to compare."""
    headers = {"passthrough_request_headers": ["X-Team"], "listing_visibility": "unauth"}
    vault.write(
        "sys/mounts/secret",
        type="kv-v2",
        description="key/value secret storage",
        config={"default_lease_ttl": "1h", **headers},
    )
    vault.write("sys/mounts/optioned", type="kv", options={"version": "2", "type": "kv-v2"})
    vault.write("sys/mounts/nomad", type="nomad")
    vault.write("sys/auth/okta", type="okta")
    vault.write("sys/auth/machines", type="approle", config=headers)
    vault.write("sys/auth/token/tune", audit_non_hmac_request_keys=["meta"])
    vault.write("sys/audit/team/file", type="file", options={"file_path": "stdout", "log_raw": "true"}, local=True)
    vault.write("sys/audit/nowhere", type="file", options={"file_path": "discard"})
    vault.write("identity/mfa/method/totp", method_name="a:b", issuer="c:d", max_validation_attempts=500)
    return ["sys/mounts/secret", "sys/auth/machines", "identity/mfa/method/totp/a-b"]


def select_findings(findings: list[dict[str, str]], *ignored_kinds: str) -> set[tuple[str, ...]]:
    """Return findings in a comparable form. The copy names an audit device by its path, for `-exclude`."""
    return {
        (item["severity"], item["kind"], item["name"].removeprefix("sys/audit/").rstrip("/"), item["reason"])
        for item in findings
        if item["kind"] not in ignored_kinds
    }


def is_noted(finding: tuple[str, ...], entries: list[dict[str, str]], manual: set[str]) -> bool:
    """Return whether a finding is a warning of the cluster that the copy has in the note of the object's entry."""
    severity, _, name, reason = finding
    mount, _, last = name.rpartition("/")
    notes = [entry["note"] for entry in entries if entry["name"].startswith(mount) and entry["name"].endswith(last)]
    return severity == "note" and (name in manual or any(reason in note for note in notes))


@pytest.mark.parametrize("count", [3, pytest.param(None, marks=pytest.mark.timeout(1800))])
def test_copy_equals_import(servers: Servers, count: int | None) -> None:
    with contextlib.ExitStack() as stack:
        vault = stack.enter_context(raft_vault())
        paths = {*write_samples(servers, vault, count, stack), *write_special_cases(vault)}
        snapshot = vault.save_snapshot(vault.directory / "vault.snap")
        clusters = [
            stack.enter_context(running_cluster(1, lambda new: extend_election_timeouts(new.nodes))) for _ in range(2)
        ]
        imported, copied = (stack.enter_context(contextlib.closing(Api.of_cluster(one))) for one in clusters)
        importing, copying = (Holdfast(one, VAULT_ADDR=vault.url, VAULT_TOKEN=vault.token) for one in clusters)

        assert "VAULT_TOKEN" in importing(f"migrate vault-snapshot -verify {snapshot}", VAULT_TOKEN="wrong", code=2)
        keys = "\n".join(vault.keys)
        ended = importing.run("-format=json migrate vault-snapshot -verify", str(snapshot), stdin=keys)
        assert ended.code == 3, ended
        import_report = ended.json
        copying("operator vault-mode enable -yes")
        copy_report = copying.run("-format=json migrate vault").json

        entries = copy_report["entries"] + copy_report["unverified"] + copy_report["only_in_target"]
        problems: list[Any] = [entry for entry in entries if entry["outcome"] not in ("copied", "same")]
        manual = {item["name"] for item in copy_report["left_out"] if item["kind"] == "manual step"}
        assert "sys/config/vault-mode" not in manual
        for path in sorted(paths - manual):
            ignored = [*ASSIGNED, *WITHOUT_EFFECT]
            if imported.read(path).get("serial_number_source") == "":  # the copy has the default that this stands for
                ignored.append("serial_number_source")
            if not copied.request("GET", path).ok:
                problems.append((path, "missing"))
            elif found := differences(imported, copied, path, *ignored) or differences(
                copied, imported, path, *ignored
            ):
                problems.append((path, found))
        devices = [{**api.read("sys/audit")["team-file/"], "created_time": ""} for api in (imported, copied)]
        assert devices[0] == devices[1]
        # Both report the default issuer, but only the import keeps it.
        for report in (import_report["findings"], copy_report["left_out"]):
            assert "OIDC issuer" in {item["kind"] for item in report}
        findings = select_findings(import_report["findings"], "batch token", "OIDC issuer")
        own = select_findings(copy_report["left_out"], "manual step", "OIDC issuer")
        problems += sorted(own - findings)
        problems += [item for item in sorted(findings - own) if not is_noted(item, entries, manual)]
        if problems:
            pytest.fail("\n".join(f"{problem!s:.900}" for problem in problems), pytrace=False)
        assert {"nomad", "auth/okta", "auth/token", "team/file", "nowhere"} <= {name for _, _, name, _ in findings}
