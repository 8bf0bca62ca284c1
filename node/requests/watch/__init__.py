"""Watches: follows the changes of groups once for each gateway, and passes them to the streams of clients.

A leader reads its history (local_history.py). The gateway's feed (change_feed.py) appends that to a *tail* for each
group (positions.py), from which streams.py serves each watcher.
"""
