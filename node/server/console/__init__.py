"""The web console that every node serves. Start with site.py; pages/ has the handlers. See docs/operate/console.md."""
