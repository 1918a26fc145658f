"""Writes the parameters of the read-back files to Vault, imports its snapshot, and compares the reads."""

import contextlib
import itertools
import json
import random
import re
from collections.abc import Iterator, Sequence
from datetime import datetime

import pytest
from support.differential.read_back import (
    BUILT_IN,
    NAME,
    MountCases,
    ObjectCases,
    list_parameters,
    load_cases,
    sample_writes,
    served_everywhere,
)
from support.differential.servers import Servers
from support.processes.command import Holdfast
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import eventually, running_cluster
from support.vault.imported_engines import differences
from support.vault.openapi import Json
from support.vault.rollbacks import SavedCluster
from support.vault.vault_snapshots import Api, RaftVault, raft_vault

from holdfast.common.content_digest import is_same

QUICK_COUNT = 2
"""How many parameters of each file the quick comparison draws."""

_NOT_ROLLED_BACK = ("cubbyhole/", "sys/config/", "sys/quotas/config", "sys/internal/", "sys/rotate/", "sys/storage/")
_NOT_COPIED = frozenset({"running_plugin_version", "issuer", "keys"})
"""What each product has or formats by itself."""
_CREDENTIAL = re.compile(r"(secret|secret_key|pass|password|jwt|keytab|tls_?key)$", re.IGNORECASE)
_KEY_CREATION = re.compile(r'("creation_time":")([^"]+)')
"""Holdfast stores the creation time of a transit key version in microseconds, and Vault in nanoseconds."""
_ASSIGNED = re.compile(
    r"id|uuid|accessor|(issuer|key|client|role)_id|client_secret|.*_time|modify_index|last_vault_rotation|versions"
)


def compare_imported(
    servers: Servers, files: Sequence[str], *, draw: random.Random | None, roll_back: bool = False
) -> None:
    """Fail unless each object reads the same after the import, and the verification agrees.

    draw: chooses the parameters; None for all of them. roll_back: then also compare after a rollback.
    """
    with servers.compare("read-back") as api:
        served = served_everywhere(api)
    with contextlib.ExitStack() as stack:
        vault = stack.enter_context(raft_vault())
        writer, subjects = SampleWriter(vault), dict[str, str]()
        for cases in (stack.enter_context(load_cases(file)) for file in files):
            chosen = list_parameters(cases, *served)
            credentials = [item for item in chosen if roll_back and _CREDENTIAL.search(item[2])]
            chosen = draw.sample(chosen, min(QUICK_COUNT, len(chosen))) if draw else chosen
            for path, own, name, schema in (*chosen, *credentials):
                subjects.update(writer.write(cases, path, own, name, schema))
        snapshot = vault.save_snapshot(vault.directory / "vault.snap")
        running = stack.enter_context(running_cluster(1, lambda cluster: extend_election_timeouts(cluster.nodes)))
        holdfast = Holdfast(running, VAULT_ADDR=vault.url, VAULT_TOKEN=vault.token)
        ended = holdfast.run("migrate vault-snapshot -verify", str(snapshot), stdin="\n".join(vault.keys[1:]))
        cluster = stack.enter_context(contextlib.closing(Api.of_cluster(running)))
        assert subjects
        problems = [
            f"{path} ({subject}): {found!s:.400}"
            for path, subject in subjects.items()
            if (found := compare_object(vault, cluster, path))
        ]
        if problems or "No differences were found" not in ended.out:
            pytest.fail("\n".join([*problems, ended.out, ended.err]), pytrace=False)
        if roll_back:
            Holdfast(running)("migrate deactivate -yes")
            _compare_rolled_back(vault, SavedCluster.of(running, vault.directory / "final.hfsnap"), subjects)
            changed = [
                read for read, (path, body) in writer.opposites.items() if cluster.request("POST", path, body).ok
            ]
            _compare_changed(vault, cluster, SavedCluster.of(running, vault.directory / "changed.hfsnap"), changed)


def _compare_changed(vault: RaftVault, cluster: Api, saved: SavedCluster, paths: Sequence[str]) -> None:
    """Each parameter that Holdfast has set or cleared must reach the original Vault, unless that cannot clear it."""
    assert len(paths) > 20
    problems: list[object] = list(saved.run(vault, dry_run=True).unaccepted)
    findings = saved.run(vault).findings
    uncleared = {item.name: item for item in findings if item.kind == "uncleared value"}
    findings -= set(uncleared.values())
    problems += [item for item in findings if item.severity not in ("note", "not_carried") or "stays so" in item.reason]
    for path in (path for path in paths if not path.startswith(_NOT_ROLLED_BACK)):
        ours, theirs = (api.request("GET", path).json().get("data") or {} for api in (cluster, vault))
        names = {name for name in ours.keys() & theirs.keys() if not _ASSIGNED.fullmatch(name)} - _NOT_COPIED
        for name in (name for name in names if f"token_{name}" not in ours):
            is_reported = path in uncleared and name in uncleared[path].reason
            if not (is_same(ours[name], theirs[name]) or is_reported):
                problems.append(f"{path}: {name} is {ours[name]!s:.100}, and {theirs[name]!s:.100} in Vault")
    if problems:
        pytest.fail("\n".join(map(str, problems)), pytrace=False)


def _compare_rolled_back(vault: RaftVault, saved: SavedCluster, subjects: dict[str, str]) -> None:
    """A new Vault must read like the original, and a rollback to the original must write nothing."""
    paths = [path for path in subjects if not path.startswith(_NOT_ROLLED_BACK) and vault.request("GET", path).ok]
    expected, problems = {path: _read(vault, path) for path in paths}, list[object]()
    with raft_vault() as empty:
        for name, target in (("new", empty), ("original", vault)):
            problems += [
                item for item in saved.run(target, is_empty=target is empty, dry_run=True).findings if item.case
            ]
            report = saved.run(target, is_empty=target is empty)
            problems += [f"{name}: {item}" for item in report.findings if item.severity not in ("note", "not_carried")]
            problems += [f"{name}: {item}" for item in report.changes if item.action == "delete" or target is vault]
            problems += [f"{name}: {report.writes} writes"] if target is vault and report.writes else []
            for path in paths:
                read = _read(target, path)
                if found := [key for key, value in expected[path].items() if not is_same(value, read.get(key))]:
                    values = {key: (expected[path][key], read.get(key)) for key in found}
                    problems.append(f"{name}: {path} ({subjects[path]}): {values!s:.300}")
    if problems:
        pytest.fail("\n".join(map(str, problems)), pytrace=False)


def _read(vault: Api, path: str) -> dict[str, object]:
    """Return the fields of an object, without those that Vault assigns and without deprecated names."""
    response = vault.request("GET", path)
    text = _KEY_CREATION.sub(lambda match: match[1] + str(datetime.fromisoformat(match[2]).timestamp()), response.text)
    data = json.loads(text.replace(vault.url, "")).get("data") or {}
    data |= _read_credentials(vault, path)
    return {name: value for name, value in data.items() if not (_ASSIGNED.fullmatch(name) or f"token_{name}" in data)}


def _read_credentials(vault: Api, path: str) -> dict[str, object]:
    """Return the credentials in Vault's record of a configuration, which no read of the configuration reveals."""
    mount, is_config, rest = path.partition("/config")
    if not is_config or mount.startswith(("sys", "identity")):
        return {}
    uuid = vault.read(f"sys/{mount}" if mount.startswith("auth/") else f"sys/mounts/{mount}")["uuid"]
    response = vault.request("GET", f"sys/raw/{'auth' if mount.startswith('auth/') else 'logical'}/{uuid}/config{rest}")
    record = json.loads(response.json()["data"]["value"]) if response.ok else {}
    record |= record.get("LDAP") or record.get("connection_details") or {}
    return {f"stored {name}": value for name, value in record.items() if _CREDENTIAL.search(name)}


def compare_object(vault: Api, cluster: Api, path: str) -> object:
    """Return the differences between the reads of an object; a false value if there are none."""
    if path.startswith("sys/loggers"):
        return None  # a log level belongs to the process, so no snapshot has it
    if vault.request("GET", path).status_code != 200:
        return None  # clearing a parameter can delete the object
    token = vault.token if path.startswith("cubbyhole/") else cluster.token  # a cubbyhole belongs to its token
    response = cluster.request("GET", path, token=token)
    if response.status_code != 200:
        return response.text
    if token != cluster.token:
        return None if response.json()["data"] == vault.read(path) else response.text
    found = differences(vault, cluster, path, "running_plugin_version")  # each product reports its own version
    return {name: pair for name, pair in found.items() if not _is_own_address(vault, cluster, *pair)}


def _is_own_address(vault: Api, cluster: Api, expected: object, actual: object) -> bool:
    """Return whether two values differ only in that each has the address of its server."""
    return isinstance(expected, str) and expected.replace(vault.url, cluster.url) == actual


class SampleWriter:
    """Gives each write its own object: a new name where that is possible, or else a new mount."""

    def __init__(self, vault: Api) -> None:
        self._vault = vault
        self.opposites: dict[str, tuple[str, Json]] = {}
        """By read path, the write that clears what was set, or sets what was cleared."""
        self._numbers = itertools.count()
        self._shared: dict[tuple[str, tuple[str, ...], str], str] = {}

    def write(
        self, cases: MountCases, path: str, own: ObjectCases, name: str, schema: Json
    ) -> Iterator[tuple[str, str]]:
        """Set a parameter in one object, and set and clear it in another. Yield each read path and its description."""
        setting, _, clearing = sample_writes(own, name, schema)
        for action in ("set", "cleared"):
            below = own.path or path.removeprefix(f"{cases.mount}/")
            if below.endswith(f"/{NAME}") and not (own.keep or own.read):
                if (key := (cases.mount, cases.paths, action)) not in self._shared:
                    self._shared[key] = self.mount(cases)
                mount, below = self._shared[key], f"{below}{next(self._numbers)}"
            elif cases.mount in BUILT_IN and action == "cleared":
                continue  # there is only one such object, and it would be cleared entirely
            else:
                mount = self.mount(cases)
            response = self._vault.request("POST", f"{mount}/{below}", setting)
            assert response.ok or cases.mount in BUILT_IN, f"Vault rejects {name} at {path}: {response.text}"
            if response.ok and (action == "set" or self._vault.request("POST", f"{mount}/{below}", clearing).ok):
                read = f"{mount}/{own.read or below}"
                self.opposites[read] = f"{mount}/{below}", clearing if action == "set" else setting
                yield read, f"{name} {action}"

    def mount(self, cases: MountCases) -> str:
        """Return a new mount with the setup of its cases, or the built-in one."""
        mount = cases.mount
        if mount not in BUILT_IN:
            mount = f"{mount}-{next(self._numbers)}"
            table = "sys" if mount.startswith("auth/") else "sys/mounts"
            self._vault.write(f"{table}/{mount}", type=cases.mount.split("/")[-1])
        if cases.mount == "kv-v2":
            eventually(lambda: self._vault.request("GET", f"{mount}/config").ok, "Vault has upgraded the mount")
        for path, body in cases.setup.items():
            self._vault.request("POST", f"{mount}/{path}", body)
        return mount
