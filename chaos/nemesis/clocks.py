"""Clock faults: a node's wall clock jumps or drifts. Monotonic clocks are unaffected.

These faults use a library that is preloaded into each node (`clock_shim.c`), so the scenario's setup must include
`prepare_clocks`.
"""

import mmap
import struct
from pathlib import Path

from holdfast.chaos.hosts.contract import Capability
from holdfast.chaos.nemesis.contract import FaultError, Injection, fault
from holdfast.chaos.nemesis.preload import compile_shim, preload
from holdfast.chaos.nemesis.targets import Target, resolve
from holdfast.chaos.world import World

SOURCE = Path(__file__).with_name("clock_shim.c")
_CONTROL = struct.Struct("=4q")  # struct control of clock_shim.c
_MAGIC = 0x4B4C4346


class WallClock:
    """The wall clock of one node."""

    def __init__(self, control: Path) -> None:
        self._control = control
        if not control.exists():
            control.parent.mkdir(parents=True, exist_ok=True)
            control.write_bytes(bytes(_CONTROL.size))

    def variables(self) -> dict[str, str]:
        """Return the environment variables that configure the preloaded clock library."""
        return {"HOLDFAST_CLOCK_CONTROL": str(self._control.resolve())}

    def loaded(self) -> bool:
        """Return whether a process has loaded the library since the control file was created."""
        return bool(_CONTROL.unpack(self._control.read_bytes())[0] == _MAGIC)

    def set(self, *, offset_s: float = 0.0, drift_ppm: int = 0, since_ns: int = 0) -> None:
        """Offset the clock by `offset_s` now, and make it drift by `drift_ppm` from `since_ns` (CLOCK_MONOTONIC)."""
        with self._control.open("r+b") as file, mmap.mmap(file.fileno(), _CONTROL.size) as memory:
            struct.pack_into("=3q", memory, 8, round(offset_s * 1e9), drift_ppm, since_ns)


def prepare_clocks(world: World) -> None:
    """Preload the clock shim into every node. Use this in a scenario's `setup`."""
    library = compile_shim(SOURCE, world.folder / "tools")
    for node in world.cluster.nodes.values():
        preload(node.environment, library, clock_of(world, node.node_id).variables())


def clock_of(world: World, node_id: str) -> WallClock:
    """The wall clock of one node."""
    return WallClock(world.folder / "clocks" / node_id)


@fault("clock of {target} wrong by {offset_s:+g} s", Capability.COMPILER)
def wrong_clock(world: World, target: Target, offset_s: float) -> Injection:
    """Step the wall clock by `offset_s`, which may be negative. Healing restores the correct time."""
    return _set_wrong(world, target, offset_s=offset_s)


@fault("clock of {target} wrong by {drift_ppm:+d} ppm", Capability.COMPILER)
def drifting_clock(world: World, target: Target, drift_ppm: int) -> Injection:
    """Make the wall clock drift; 1,000,000 ppm doubles its rate. Healing restores the correct time."""
    return _set_wrong(world, target, drift_ppm=drift_ppm)


def _set_wrong(world: World, target: Target, *, offset_s: float = 0.0, drift_ppm: int = 0) -> Injection:
    targets = resolve(world, target)
    clocks = [clock_of(world, node_id) for node_id in targets]
    for node_id, clock in zip(targets, clocks, strict=True):
        if not clock.loaded():
            raise FaultError(f"the clock of {node_id} cannot be set: the scenario's setup lacks prepare_clocks")
    for clock in clocks:
        clock.set(offset_s=offset_s, drift_ppm=drift_ppm, since_ns=world.clock.now_ns())

    def heal() -> None:
        for clock in clocks:
            clock.set()

    return Injection(targets, heal)
