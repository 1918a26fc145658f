"""The parts of `holdfast operator upgrade-check` that need the rules of the node: see `client/upgrade`."""
