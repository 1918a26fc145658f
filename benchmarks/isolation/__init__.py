"""`holdfast-bench isolation`: whether an outage or a noisy tenant affects other clients."""
