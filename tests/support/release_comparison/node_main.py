"""Runs `holdfastd` so that its responses do not depend on the machine's speed: node_main.py UNIX_TIME ARGUMENT..."""

import sys
from functools import partial

from support.samples.database import FakeDriver

from holdfast.server import main, node, plugins

if __name__ == "__main__":
    now_s = float(sys.argv.pop(1))
    node.Runtime = partial(node.Runtime, wall_clock=lambda: now_s)
    node.Upkeep.loops = lambda _upkeep, _loop: ()  # background jobs would race with the requests
    connections = plugins.Connections
    plugins.Connections = lambda **_: connections({"fake-database-plugin": FakeDriver()})
    main.main()
