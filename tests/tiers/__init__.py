"""The test tiers: what `make quick`, `make test`, CI and `make release-check` run, and what they cost."""
