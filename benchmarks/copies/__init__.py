"""Measures large data sets: the drill, scrubs and index builds, and disk usage."""
