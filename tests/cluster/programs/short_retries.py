"""Runs a node that keeps outcomes for seconds instead of minutes. It is the prefix of `python -m ringhold ...`."""

import runpy
import sys

from ringhold.node.state.statemachine import dedupe

dedupe.DEDUPE_WINDOW_MS, dedupe.MINUTE_MS = 15_000, 2_000  # before any other module imports them
sys.argv = sys.argv[3:]
runpy.run_module("ringhold", run_name="__main__")
