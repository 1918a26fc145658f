"""Generated races: a write commits between two reads of a handler. See tests/simulation/DESIGN.md."""
