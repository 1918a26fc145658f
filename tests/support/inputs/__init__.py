"""Generated inputs: certificates, snapshots and other files."""
