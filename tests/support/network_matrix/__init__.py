"""Each kind of outbound connection under each impairment of the network, beside Vault: `make network-matrix`."""
