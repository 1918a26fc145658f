"""External Secrets and cert-manager against the Helm chart and a real API server: `make test-controllers`."""
