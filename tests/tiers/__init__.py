"""The test tiers: what `make quick`, CI and `make release-check` run, and what they cost."""
