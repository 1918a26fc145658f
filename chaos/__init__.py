"""The chaos harness: runs node processes, injects faults, and checks the responses that clients received."""
