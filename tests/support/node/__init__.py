"""One node in the test's process: `CoreNode`, its parts in memory, and helpers that set it up for one feature."""
