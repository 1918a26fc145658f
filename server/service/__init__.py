"""Whether clients are served: the one summary behind every health signal. See DESIGN.md."""
