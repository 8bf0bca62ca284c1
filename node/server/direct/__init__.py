"""The front for direct connections of Ringhold's own clients. See docs/internals/network.md, "Direct connections"."""
