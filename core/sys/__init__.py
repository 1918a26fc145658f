"""The built-in mounts, and the paths in `sys/` that manage mounts. This layer is above the subsystems that it uses."""
