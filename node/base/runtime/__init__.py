"""What every part of a node runs on: the clock, the event loop, supervised tasks, signals, events."""
