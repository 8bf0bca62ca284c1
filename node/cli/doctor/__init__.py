"""The checks of `ringhold doctor`. See docs/operate/monitor.md."""
