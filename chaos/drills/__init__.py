"""Drills: stage an incident on a disposable cluster and measure how long operators take to resolve it."""
