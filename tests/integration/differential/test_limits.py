"""Values beyond Holdfast's limits that Vault accepts: a write names the limit, and an import reports the object."""

import asyncio
import contextlib
import itertools
from collections.abc import Iterator
from typing import Any, NamedTuple

import pytest
from support.differential import Servers
from support.differential.imported_read_back import SampleWriter, compare_object
from support.differential.limits import exceed, find_fields, mount_everything
from support.differential.read_back import (
    BUILT_IN,
    FOLDER,
    NAME,
    list_parameters,
    load_cases,
    sample_writes,
    served_everywhere,
)
from support.processes.command import Holdfast
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import running_cluster
from support.vault.vault_snapshots import Api, raft_vault

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive, pytest.mark.timeout(1800)]

NAME_LENGTHS = (257, 513)
MAPPINGS = ("users/", "groups/", "map/", "crls/", "config/")
"""If one of these is rejected, the import withholds the rest of its mount, so each gets a mount of its own."""


class Written(NamedTuple):
    """An object in Vault with one value beyond a limit."""

    subject: str
    parameter: str
    """Empty for a long name, whose limit depends on the kind of object."""
    path: str
    read_path: str
    body: dict[str, Any]
    marker: str
    """The unique name of the object or of its mount."""


def write_beyond_limits(vault: Api, servers: Servers, stack: contextlib.ExitStack) -> Iterator[Written]:
    with servers.compare("read-back") as api:
        served = served_everywhere(api)
    declared = asyncio.run(mount_everything())
    writer = SampleWriter(vault)
    named: set[str] = set()
    numbers = itertools.count(10_000)
    for file in sorted(FOLDER.glob("*.yaml")):
        cases = stack.enter_context(load_cases(file.stem))
        shared = writer.mount(cases)
        for path, own, name, schema in list_parameters(cases, *served):
            below = own.path or path.removeprefix(f"{cases.mount}/")
            is_named = below.endswith(f"/{NAME}") and not (own.keep or own.read)
            field = find_fields(declared, path).get(name)
            if field is None or (cases.mount in BUILT_IN and not is_named):  # such a setting exists only once
                continue
            if path.startswith("sys/quotas/"):  # a rejected quota stops the import, with an error that names it
                continue
            sample = sample_writes(own, name, schema)[0]
            if is_named and path not in named and cases.mount not in BUILT_IN:
                named.add(path)
                for length in NAME_LENGTHS:
                    mount = writer.mount(cases)
                    target = f"{mount}/{below}{'a' * (length - len(NAME))}"
                    if vault.request("POST", target, sample).ok:
                        yield Written(f"{path} with a name of {length} bytes", "", target, target, sample, f"{mount}/")
            for limit, value in exceed(field, sample[name]):
                mount = shared if is_named and not below.startswith(MAPPINGS) else writer.mount(cases)
                suffix = str(next(numbers)) if is_named else ""
                target = f"{mount}/{below}{suffix}"
                body = sample | {name: value}
                if vault.request("POST", target, body).ok:
                    read_path = f"{mount}/{own.read}" if own.read else target
                    marker = NAME + suffix if is_named else f"{mount}/"
                    yield Written(f"{path} {name} {limit}", name, target, read_path, body, marker)


def is_reported(item: Written, findings: list[dict[str, str]]) -> bool:
    """Return whether a finding says that an object is missing, or a note names its changed parameter."""
    return any(
        finding["severity"] != "note" or (item.parameter and item.parameter in finding["reason"])
        for finding in findings
        if item.marker in finding["name"].lower()
    )


def test_object_beyond_a_limit_is_imported_or_reported(servers: Servers) -> None:
    with contextlib.ExitStack() as stack:
        vault = stack.enter_context(raft_vault())
        objects = list(write_beyond_limits(vault, servers, stack))
        assert len(objects) > 300
        snapshot = vault.save_snapshot(vault.directory / "vault.snap")
        running = stack.enter_context(running_cluster(1, lambda cluster: extend_election_timeouts(cluster.nodes)))
        ended = Holdfast(running).run(
            f"migrate vault-snapshot -format=json {snapshot}", stdin="\n".join(vault.keys[1:])
        )
        assert ended.out, ended.err
        cluster = stack.enter_context(contextlib.closing(Api.of_cluster(running)))
        findings = ended.json["findings"]
        problems = []
        for item in objects:
            if not is_reported(item, findings) and (differences := compare_object(vault, cluster, item.read_path)):
                problems.append(f"{item.subject}: not reported: {differences!s:.200}")
            response = cluster.request("POST", item.path, item.body)
            is_rejected = response.status_code == 400 and item.parameter in response.text
            if not (is_rejected or (response.ok and not item.parameter)):
                problems.append(f"{item.subject}: a write returns {response.status_code} {response.text:.200}")
        assert not problems, "\n".join(problems)
