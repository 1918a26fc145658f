"""Binary plugins: programs built on Vault's SDK, which run as child processes and speak gRPC."""
