"""Exit codes of `holdfastd`."""

EXIT_ERROR = 1
"""The node could not start because of its configuration, a port, a file or a usage error."""

EXIT_FATAL = 70
"""The node stopped because its state may be inconsistent (EX_SOFTWARE in sysexits.h). Investigate before restarting."""
