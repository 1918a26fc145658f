"""The commands that compare secrets and environments: diff, promote and check."""
