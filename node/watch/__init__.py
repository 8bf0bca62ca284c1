"""Watches: follows the changes of groups once for each gateway, and passes them to the streams of clients."""
