"""Turns objects and patches into stored JSON that loads as the caller meant it (P18). Start at writer.py."""
