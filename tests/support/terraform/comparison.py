"""Takes a batch of cases through their life cycle on Vault and on Holdfast, and reports where Holdfast does worse."""

import shutil
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

from support.processes.command import Holdfast
from support.processes.running import Running, configured, running_cluster
from support.terraform.cases import Case, with_kept
from support.terraform.fixtures import Fixtures, Shared
from support.terraform.workspace import ERROR, Outcome, Workspace
from support.vault.vault_snapshots import Api, RaftVault, raft_vault

Arguments = dict[str, dict[str, Any]]
"""By resource address."""

_APPLYING = ("apply", "change")
"""The steps that Vault must accept. It may refuse to undo a change."""
_UNDO = "change back"
_UNDOING = (_UNDO, f"plan after the {_UNDO}")
_NEEDING_VAULT = ("import", f"plan after the {_UNDO}")
"""The steps whose plans have changes that are the provider's fault. It does not send most removed attributes."""
_AFTER_DELETION = "plan after a deletion outside Terraform"


def compare(cases: Sequence[Case], folder: Path) -> Iterator[str]:
    """Describe each failure. The cases must have at most one of each cluster-wide setting."""
    with ExitStack() as stack:
        shared = Shared(stack, folder)
        with raft_vault() as vault:
            on_vault = _Run(folder / "vault", {"VAULT_ADDR": vault.url, "VAULT_TOKEN": vault.token})
            on_vault.apply([case for case in cases if not case.overrides.without_vault], shared, vault)
            snapshot = vault.save_snapshot(folder / "vault.snap")
            shutil.copytree(on_vault.workspace.folder, folder / "migrated")
            on_vault.change()
            on_vault.destroy()
        with running_cluster(1, configured(vault_mode=True)) as running, closing(Api.of_cluster(running)) as api:
            on_holdfast = _Run(folder / "holdfast", _environment(running, running.token))
            on_holdfast.apply(cases, shared, api)
            on_holdfast.change()
            on_holdfast.destroy()
        migrated = _plan_after_import(vault, snapshot, folder / "migrated")
    for case in cases:
        yield from _compare_steps(case, on_holdfast.outcomes, on_vault.outcomes)
        yield from _worse(case, "plan after a snapshot import", migrated, on_vault.outcomes["plan"])


def _compare_steps(case: Case, holdfast: Mapping[str, Outcome], vault: Mapping[str, Outcome]) -> Iterator[str]:
    """Describe the failures of one case. holdfast, vault: the outcomes by step."""
    refusal = f"{case.overrides.bound_credential} is missing: send it whenever"
    error = holdfast[_UNDO].get(case.address, {}).get(ERROR, "")
    is_refused = bool(case.overrides.bound_credential) and case.label == "required" and refusal in error
    skipped = {*(_NEEDING_VAULT if case.overrides.without_vault else ()), *(_UNDOING if is_refused else ())}
    for step, outcome in holdfast.items():
        if step in _APPLYING and (mistake := vault[step].get(case.address)):
            yield f"{case.address}: {step}: the case is wrong, because Vault rejects it: {mistake[ERROR]:.600}"
            return
        if step == _AFTER_DELETION:
            has_diverged = bool(error) != (case.address in vault[_UNDO])
            yield from _other_recovery(case, step, outcome, vault[step], has_diverged=has_diverged)
        elif step not in skipped:
            yield from _worse(case, step, outcome, vault[step])
        if step in _APPLYING and case.address in outcome:
            return


class _Run:
    """The life cycle on one server."""

    def __init__(self, folder: Path, environment: Mapping[str, str]) -> None:
        self.workspace = Workspace(folder, environment)
        self._imports = Workspace(folder.with_name(f"{folder.name}-import"), environment)
        self.outcomes: dict[str, Outcome] = {}
        self._arguments: Arguments = {}
        self._changed: Arguments = {}

    def apply(self, cases: Sequence[Case], shared: Shared, api: Api) -> None:
        """Create the resources, plan again, and plan their import into an empty state."""
        import_ids, rejected = {}, {}
        for case in cases:
            fixtures = Fixtures(shared, api, case, self.workspace.folder)
            try:
                arguments = fixtures.prepare()
                self._changed[case.address] = fixtures.resolve(case.changed)
            except AssertionError as error:
                rejected[case.address] = {ERROR: f"in the setup: {error}"}
                continue
            self.workspace.add(case.address, arguments)
            self._arguments[case.address] = arguments
            import_ids[case.address] = fixtures.resolve(case.overrides.import_id)
        self.outcomes["apply"] = self.workspace.apply() | rejected
        self.outcomes["plan"] = self.workspace.plan()
        state = self.workspace.state()
        for address, arguments in self._arguments.items():
            if address in state:
                self._imports.add(address, arguments, import_ids[address] or state[address]["id"])
        self.outcomes["import"] = self._imports.plan()

    def change(self) -> None:
        """Apply the second arguments, and then the first again, which removes the attributes that the second added."""
        changed = self._update("change", self._arguments, self._changed)
        self._update(_UNDO, changed, self._arguments)

    def _update(self, step: str, before: Arguments, wanted: Arguments) -> Arguments:
        """Apply new arguments, apart from those that would replace a resource, and plan again. Return those applied."""
        applied = dict(wanted)
        for address, arguments in wanted.items():
            self.workspace.add(address, arguments)
        replacing, rejected = self.workspace.preview()
        if rejected:  # one resource's error would stop the plan of all
            for address in rejected:
                applied[address] = before[address]
                self.workspace.add(address, before[address])
            replacing, errors = self.workspace.preview()
            assert not errors, errors
        for address, names in replacing.items():
            applied[address] = with_kept(before[address], applied[address], names)
            self.workspace.add(address, applied[address])
        self.outcomes[step] = self.workspace.apply() | rejected
        self.outcomes[f"plan after the {step}"] = self.workspace.plan()
        return applied

    def destroy(self) -> None:
        """Delete the objects, and plan with a state that still has them."""
        self.outcomes["destroy"] = self.workspace.destroy()
        self.outcomes[_AFTER_DELETION] = self.workspace.plan()


def _plan_after_import(vault: RaftVault, snapshot: Path, folder: Path) -> Outcome:
    """Import Vault's snapshot into a new cluster, and plan Vault's state there with Vault's root token."""
    with running_cluster(1) as running:
        ended = Holdfast(running).run("migrate vault-snapshot", str(snapshot), stdin="\n".join(vault.keys[:2]))
        (folder / "report.txt").write_text(ended.out)
        assert ended.code in (0, 3, 4), ended
        return Workspace(folder, _environment(running, vault.token)).plan()


def _environment(running: Running, token: str) -> dict[str, str]:
    address, ca_file = running.cluster.nodes[0].api_address, running.cluster.ca_file.resolve()
    return {"VAULT_ADDR": f"https://{address}", "VAULT_CACERT": str(ca_file), "VAULT_TOKEN": token}


def _worse(case: Case, step: str, holdfast: Outcome, vault: Outcome) -> Iterator[str]:
    """Describe the errors and changes that Vault does not have. Nothing is expected where Vault has an error."""
    tolerated = vault.get(case.address, {})
    ignored = {*tolerated, *(case.overrides.credentials if step == "import" else ())}
    found = {
        name: text
        for name, text in holdfast.get(case.address, {}).items()
        if name not in ignored and name.rpartition(".")[2] not in ignored
    }
    if found and ERROR not in tolerated:
        yield f"{case.address}: {step}: " + "; ".join(f"{name} {text:.600}".strip() for name, text in found.items())


def _other_recovery(case: Case, step: str, holdfast: Outcome, vault: Outcome, *, has_diverged: bool) -> Iterator[str]:
    """Describe a plan that differs from Vault's. One with fewer changes has overlooked the deletion.

    has_diverged: only one server undid the change, so the plans may update different attributes.
    """
    expected = {"create": ""} if case.overrides.without_vault else vault.get(case.address, {})
    found = holdfast.get(case.address, {})
    differences = found.keys() ^ expected.keys()
    if ERROR not in expected and (differences & {"create", ERROR} if has_diverged else differences):
        yield f"{case.address}: {step}: {found or 'no change'!s:.600}, instead of {expected or 'no change'!s:.600}"
