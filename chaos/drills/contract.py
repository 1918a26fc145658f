"""Data types for drills: incidents, runbook steps, and observations of the operators and the cluster."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from holdfast.chaos.world import World


@dataclass(frozen=True)
class DrillSettings:
    """The settings that a drill copies from the configured cluster; never a name, an address or a key.

    grace_s: `seal.quorum_loss_grace`, in seconds. The other fields are as in a node's configuration.
    """

    nodes: int = 3
    shares: int = 5
    threshold: int = 3
    grace_s: float = 15.0
    on_quorum_return: str = "manual"
    seal_on_quorum_loss: bool = True

    def node_config(self) -> dict[str, Any]:
        """Return the nodes' configuration. A drill has no unseal providers, so `auto` becomes `manual`."""
        return {
            "cluster_name": "drill",
            "chaos": {"throwaway": True},
            "seal": {
                "quorum_loss_grace": self.grace_s,
                "on_quorum_return": "manual" if self.on_quorum_return == "auto" else self.on_quorum_return,
                "seal_on_quorum_loss": self.seal_on_quorum_loss,
            },
        }


@dataclass(frozen=True)
class LoggedCommand:
    """A `holdfast` command that an operator ran. Times are monotonic, in seconds.

    words: the command and flag names, without values.
    error: the first line of its error message.
    """

    words: str
    began_s: float
    ended_s: float
    exit_code: int
    error: str = ""

    def is_a(self, command: str) -> bool:
        """Return whether this is a successful invocation of `command`."""
        return self.exit_code == 0 and f"{self.words} ".startswith(f"{command} ")


@dataclass(frozen=True)
class NodeObservation:
    """A node's seal status. progress: the number of key shares submitted in the current unseal attempt."""

    sealed: bool
    progress: int = 0


@dataclass(frozen=True)
class DrillObservation:
    """An observation of the drill at one moment.

    nodes: the nodes that respond.
    members: whether each member is an unsealed voter; empty while no leader reports the members.
    served: whether the application's requests succeed.
    """

    typed: Sequence[LoggedCommand] = ()
    nodes: Mapping[str, NodeObservation] = field(default_factory=dict)
    members: Mapping[str, bool] = field(default_factory=dict)
    served: bool = False

    def done(self, command: str) -> bool:
        """Return whether an operator ran this command successfully."""
        return any(typed.is_a(command) for typed in self.typed)


@dataclass(frozen=True)
class Step:
    """An operator's step in a runbook.

    name: the milestone, as shown in the report.
    reached: detects the milestone.
    command: a shell command that performs the step. `-hint` shows it, and a rehearsal runs it.
    """

    name: str
    reached: Callable[[DrillObservation], bool]
    command: str


NOTICED = Step("the operator investigates", lambda seen: bool(seen.typed), "holdfast status")
SERVED = Step("applications are served again", lambda seen: seen.served, "holdfast status")


@dataclass(frozen=True)
class Incident:
    """An incident that a drill can stage.

    minutes: the time to plan for first-time participants.
    runbook: the relevant sections of the pages in docs/.
    alert: the only information that operators receive.
    prepare: shell commands that run while the cluster is healthy.
    inject: injects a fault, waits until it takes effect, and returns variables for the drill's shell.
    mishap: shell commands that break the cluster, run after `inject`.
    """

    name: str
    summary: str
    minutes: int
    runbook: Sequence[str]
    alert: str
    steps: Sequence[Step]
    inject: Callable[[World, DrillSettings], Mapping[str, str]] = lambda _world, _shape: {}
    prepare: Sequence[str] = ()
    fault_commands: Sequence[str] = ()
    nodes_min: int = 1

    @property
    def stops_applications(self) -> bool:
        """Whether the application is down until the operators resolve the incident."""
        return SERVED in self.steps
