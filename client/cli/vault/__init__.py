"""The parts that only `holdfast-vault` uses: Vault's settings, its HTTP API and the output of its command."""
