"""The checks of `ringhold doctor`. See docs/operate/troubleshoot.md."""
