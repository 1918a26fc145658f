"""A machine in its own namespaces, on which tests run a real kubelet or systemd."""
