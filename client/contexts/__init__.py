"""Named contexts: a cluster's connection settings, with a token that goes only to that cluster."""
