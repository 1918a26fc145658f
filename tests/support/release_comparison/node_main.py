"""Runs `holdfastd` so that its responses do not depend on the machine's speed: node_main.py UNIX_TIME ARGUMENT..."""

import sys
from functools import partial
from unittest import mock

from support.samples.database import FakeDriver

from holdfast.server import main, node, plugins


def stop_upkeep() -> None:
    """Background jobs would race with the requests. `patch` fails if a name has changed."""
    if hasattr(node, "Upkeep"):  # up to 0.7.0
        mock.patch.object(node.Upkeep, "loops", return_value=()).start()
    else:
        mock.patch("holdfast.server.assembly.upkeep.Upkeep.list_jobs", return_value=()).start()


if __name__ == "__main__":
    now_s = float(sys.argv.pop(1))
    node.Runtime = partial(node.Runtime, wall_clock=lambda: now_s)
    stop_upkeep()
    connections = plugins.Connections
    plugins.Connections = lambda **_: connections({"fake-database-plugin": FakeDriver()})
    main.main()
