"""Compares two releases with the sequences of a seed."""

import contextlib
import copy
import os
import shutil
import tempfile
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from support.processes.running import configure, eventually
from support.release_comparison.installation import AZURE_DOMAIN, Installation
from support.release_comparison.judge import Finding, Run, find_diverging_writes, find_undeclared
from support.release_comparison.player import ClientState, Player, create_restricted_tokens
from support.release_comparison.sequences import AREAS, RequestSequence, draw_sequences
from support.release_comparison.variations import Declarations

from holdfast.client.local import LocalCluster
from holdfast.client.upgrade.corrections.declaration import Correction
from holdfast.core.plugin.conformance.trial import START

Selection = Callable[[Sequence[RequestSequence]], Sequence[RequestSequence]]

_WRITTEN_S = START.timestamp()
_UPGRADED_S = _WRITTEN_S + 10
"""The samples' one-time passwords are still valid then."""

_ROUNDS = 4
"""How often a difference must occur."""


@dataclass(kw_only=True)
class Result:
    """The runs of one sequence."""

    sequence: RequestSequence
    state: ClientState
    until_upgrade: Run
    older: list[Run] = field(default_factory=list)
    newer: list[Run] = field(default_factory=list)
    findings: list[Finding] = field(default_factory=list)

    def describe(self) -> str:
        """Return the findings, and the steps up to the last one with the older release's statuses."""
        sequence = self.sequence
        mode = "on" if sequence.vault_mode else "off"
        lines = [f"{sequence.area}, Vault mode {mode}, in namespace {sequence.namespace or 'root'}:"]
        lines += [f"  {finding}" for finding in self.findings]
        lines.append(f"  The upgrade precedes step {sequence.upgrade_at}:")
        labels = [finding.label for finding in self.findings]
        for label, outcome in {**self.until_upgrade, **self.older[0]}.items():
            if label.isdigit() or label in labels:
                lines.append(f"    {label}: {outcome.request} {outcome.details} -> {outcome.code}")
            if [label] == labels[-1:]:
                break
        return "\n".join(lines)


class Comparison:
    """The releases take turns on one node, so that its addresses and paths are the same."""

    def __init__(self, cluster: LocalCluster, older: Installation, newer: Installation) -> None:
        self._older = older
        self._newer = newer
        self._ca_file = cluster.ca_file
        self._data = cluster.nodes[0].data_dir
        self._original = cluster.directory / "original"
        self._unseal_key = ""
        self._root_token = ""

    def run(
        self, seed: int, declared: Sequence[Correction] = (), areas: Sequence[str] = AREAS, select: Selection = list
    ) -> list[Result]:
        results = self._write_directory(seed, areas, select)
        pending = results
        while pending:
            self._judge(pending, results, declared)
            pending = [one for one in pending if not one.findings and find_diverging_writes(one.older, one.newer)]
            for one in pending:  # an accepted difference has ended the sequence, so compare the rest without it
                one.state.omitted |= find_diverging_writes(one.older, one.newer)
                one.older.clear()
                one.newer.clear()
        return results

    def _judge(self, suspects: list[Result], results: list[Result], declared: Sequence[Correction]) -> None:
        for number in range(_ROUNDS):
            is_isolated = all(one.sequence.namespace for one in suspects)  # the root namespace sees the others
            nodes = (self._older, self._newer) if number else (self._older, self._older, self._newer)
            for node in nodes:
                self._run_copy(node, suspects if is_isolated else results)
            for one in suspects:
                one.findings = find_undeclared(one.older, one.newer, declared, vault_mode=one.sequence.vault_mode)
            suspects = [one for one in suspects if one.findings]
            if not suspects:
                break

    def _write_directory(self, seed: int, areas: Sequence[str], select: Selection) -> list[Result]:
        node = self._older
        for directory in (self._data, self._original):
            shutil.rmtree(directory, ignore_errors=True)
        ca = {
            "<cluster-ca>": self._ca_file.read_text(),
            "<cluster-ca-key>": self._ca_file.with_suffix(".key").read_text(),
        }
        results = []
        with node.running(_WRITTEN_S):
            keys = node.require("POST", "sys/init", secret_shares=1, secret_threshold=1)
            (self._unseal_key,) = keys["keys"]
            self._root_token = keys["root_token"]
            self._unseal(node)
            tokens = create_restricted_tokens(node, self._root_token)
            for sequence in select(draw_sequences(seed, areas, self._read_declarations())):
                state = ClientState(ca | tokens)
                run = Player(node, self._root_token, sequence, state).play_until_upgrade()
                results.append(Result(sequence=sequence, state=state, until_upgrade=run))
        for file in self._data.rglob("*"):  # the node's clock stands still, but not that of the file system
            os.utime(file, (_WRITTEN_S, _WRITTEN_S))
        shutil.copytree(self._data, self._original)
        return results

    def _read_declarations(self) -> Declarations:
        node = self._older
        catalog = node.require("GET", "sys/plugins/catalog", self._root_token)["data"]
        mounts = {f"sys/mounts/{name}": "kv-v2" if name == "kv" else name for name in catalog["secret"]}
        mounts |= {f"sys/auth/{name}": name for name in catalog["auth"] if name != "token"}
        for path, name in mounts.items():
            node.require("POST", path, self._root_token, type=name)
        document = node.require("GET", "sys/internal/specs/openapi", self._root_token)
        for path in (*mounts, "sys/mounts/secret"):
            node.require("DELETE", path, self._root_token)
        return Declarations(document)

    def _run_copy(self, node: Installation, results: Sequence[Result]) -> None:
        shutil.rmtree(self._data)
        shutil.copytree(self._original, self._data)
        with node.running(_UPGRADED_S):
            self._unseal(node)
            for result in results:
                player = Player(node, self._root_token, result.sequence, copy.deepcopy(result.state))
                runs = result.older if node is self._older else result.newer
                runs.append(player.play_from_upgrade())

    def _unseal(self, node: Installation) -> None:
        eventually(lambda: node.require("GET", "sys/seal-status")["initialized"], "the node has its seal", 300)
        node.require("POST", "sys/unseal", key=self._unseal_key)
        node.require("GET", "sys/mounts", self._root_token)


@contextlib.contextmanager
def compare_releases(older: str, newer: str) -> Iterator[Comparison]:
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="holdfast-test-")))
        cluster = LocalCluster.create(directory, 1)
        configure(
            cluster.nodes[0],
            azure={"domain": AZURE_DOMAIN},
            memory_lock="off",
            plugins=["holdfast.core.plugin.conformance.leasing:LeaseEngine"],
            seal={"quorum_loss_grace": "1h"},
            workers=0,
        )
        installations = [stack.enter_context(contextlib.closing(Installation(one, cluster))) for one in (older, newer)]
        yield Comparison(cluster, *installations)
