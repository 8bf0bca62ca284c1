"""The console: pages for browsers, which every node serves. See docs/operate/console.md."""
