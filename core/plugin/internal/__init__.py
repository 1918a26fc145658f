"""The parts of the plugin contract that have no released import path. See `../DESIGN.md`."""
