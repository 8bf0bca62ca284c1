"""The checks of `ringhold doctor`. See docs/operate/diagnose.md."""
