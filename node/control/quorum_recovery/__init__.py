"""Makes a new cluster of the surviving nodes if a majority of replicas is permanently lost. Works on stopped nodes."""
