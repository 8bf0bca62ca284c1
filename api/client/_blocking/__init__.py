"""The client for threads. A module that begins with "Written by" is generated from that of the same name in _async/."""
