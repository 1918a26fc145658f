"""The manual's procedures for machines, under a real systemd: `make test-systemd`."""
