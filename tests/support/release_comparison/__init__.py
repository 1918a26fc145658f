"""Seeded request sequences, on copies of one data directory, under an older and a newer release.

    comparison.py       one seed: writes the directory, runs the copies, and reports
    sequences.py        draws the sequences from the samples, and from scripts.py where there are none
    variations.py       varies samples with the parameters that the older release declares
    player.py           sends a sequence, and tries each token that it receives
    fields.py           flattens a response, with what credentials.py finds inside its keys and certificates
    judge.py            finds the differences, and accepts additions and declared corrections
    installation.py     a release's node and command, in a network that has only loopback
    node_main.py        starts the node, and relay_main.py is its client. Both run with the release's code

No list says which fields are times or random. The nodes' wall clock stands still, so times must be equal. The older
release runs at least twice: what differs between its own runs is random, and only its shape is compared. A difference
counts only if it occurs in every run, so a timeout on a busy machine causes another run instead of a failure.
"""
