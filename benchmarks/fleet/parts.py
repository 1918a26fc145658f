"""The parts of `holdfast-bench fleet`. Each is one run, whose workloads share the loaded clusters."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace

from holdfast.benchmarks.fleet.population import TARGET_SIZE
from holdfast.benchmarks.fleet.workloads import DEFAULT_SERVERS, KEY_WORKLOADS, WORKLOADS, WRITER_WORKLOADS
from holdfast.benchmarks.record import FleetSize
from holdfast.benchmarks.results_page import HEADLINE
from holdfast.benchmarks.servers.checkout import LAST_RELEASE
from holdfast.benchmarks.workloads.contract import SECRETS

ROUNDS = 5
SECONDS = 5.0
"""The default, and the least that a published run may have, unless its part has other `seconds`."""


@dataclass(frozen=True)
class Part:
    """The workloads of a run, and the defaults of its options."""

    title: str
    workloads: Mapping[str, Sequence[str]]
    """The kinds of cluster that run each workload."""
    single_round: Collection[str] = ()
    """The workloads that get only one round, to keep the run short."""
    round_factors: Mapping[str, int] = field(default_factory=dict)
    """The workloads that get a multiple of the rounds. Otherwise one compaction would decide their result."""
    size: FleetSize = TARGET_SIZE
    servers: Sequence[str] = ("holdfast", "vault")
    workers: int = 0
    counts_calls: bool = False
    vault_mode: bool = True
    seconds: float = SECONDS

    def count_rounds(self, workload: str, rounds: int) -> int:
        """Return a workload's number of rounds in a run whose ordinary workloads have `rounds`."""
        return 1 if workload in self.single_round else rounds * self.round_factors.get(workload, 1)


def _select(*names: str) -> dict[str, Sequence[str]]:
    return {name: DEFAULT_SERVERS.get(name) or WORKLOADS[name].kinds for name in names}


_TENTH = FleetSize(tokens=1500, policies=100, secrets=10_000, names=SECRETS)
_PLOT_ONLY = ("get-fleet-500", "get-fleet-1000", "get-fleet-2000")
_COSTS_WITH_WORKERS = (
    "get",
    "get-all-tokens",
    "put-everywhere",
    "login-jwt-everywhere",
    "renew-everywhere",
    "cold-start",
)

_MAIN = Part(
    HEADLINE,
    _select(
        "get-fleet",
        "get-fleet-100",
        *_PLOT_ONLY,
        "aws-get",
        "kv-get",
        "kv-get-vault",
        "idle",  # after reads, so that the background work of writes has ended
        "pki-ocsp",
        "renew",
        "put",
        "put-200",
        "login-jwt",
        "snapshot",
        "get-crowd",
        "get-crowd-everywhere",
    ),
    single_round=(*_PLOT_ONLY, "snapshot"),
    round_factors={"put-200": 4},
    size=replace(TARGET_SIZE, names=SECRETS),
    seconds=3.0,
)
_READS = Part(
    "Repeated reads and Python calls",
    _select("get-crowd"),
    size=_MAIN.size,
    servers=("holdfast",),
    counts_calls=True,
)
_SIZING = Part(
    "Workers",
    {"get-fleet": ("holdfast", "workers"), **dict.fromkeys(_COSTS_WITH_WORKERS, ("workers",))},
    single_round=_COSTS_WITH_WORKERS,
    size=_TENTH,
    servers=("holdfast",),
    workers=2,
    seconds=3.0,
)
_RELEASE_ROUND_FACTORS = {"get-fleet": 2, "get-new-tls": 2, "put": 2} | {each.name: 8 for each in WRITER_WORKLOADS}
_RELEASE = Part(
    f"A comparison with {LAST_RELEASE}",
    dict.fromkeys(_RELEASE_ROUND_FACTORS, ("holdfast",)),
    round_factors=_RELEASE_ROUND_FACTORS,
    size=_MAIN.size,  # a smaller fleet does not fill the caches
    servers=("holdfast", f"holdfast@{LAST_RELEASE}"),
    seconds=1.0,
)
_REGRESSION = Part(
    f"The fleet mix and writes beside {LAST_RELEASE}",
    _select("get-fleet", "put", "put-200"),
    size=_TENTH,
    servers=("holdfast", f"holdfast@{LAST_RELEASE}"),
)
_WORKERS = Part(
    "Workers with the whole fleet",
    {name: kinds for name, kinds in DEFAULT_SERVERS.items() if "workers" in kinds},
    servers=("holdfast",),
    workers=2,
)
_SINGLE = Part(
    "One request in flight, and Kubernetes logins",
    _select("get-single", "renew-single", "login-kubernetes"),
    size=_TENTH,
)
_KEYS = Part(
    "Certificates and keys",
    _select("pki-issue", *(workload.name for workload in KEY_WORKLOADS if workload.name not in _MAIN.workloads)),
    size=_TENTH,
)
_REQUESTS = Part(
    "Certificates, keys and other requests",
    _select(
        "get",
        "azure-get",
        "list",
        "login-kubernetes",
        "cold-start",
        *_KEYS.workloads,
        "sdk-get",
        "sdk-get-auth",
        "sdk-cached-get",
        "watch",
    ),
    size=_TENTH,
    counts_calls=True,
    seconds=2.0,
)
_RECOVERY = Part("Snapshot and cold start", _select("snapshot", "cold-start"))
_IN_A_PART = {name for part in (_MAIN, _READS, _SINGLE, _RECOVERY, _KEYS) for name in part.workloads}
_OTHER = Part(
    "Other requests",
    {
        name: kinds
        for name, kinds in DEFAULT_SERVERS.items()
        if name not in _IN_A_PART and kinds != ("holdfast", "workers")
    },
)

PARTS = {
    "main": _MAIN,
    "requests": _REQUESTS,
    "reads": _READS,
    "sizing": _SIZING,
    "release": _RELEASE,
    "regression": _REGRESSION,
    "single": _SINGLE,
    "keys": _KEYS,
    "workers": _WORKERS,
    "recovery": _RECOVERY,
    "other": _OTHER,
    "all": Part(_MAIN.title, DEFAULT_SERVERS, vault_mode=False),  # older commits, which lack the mode, can run it
}
