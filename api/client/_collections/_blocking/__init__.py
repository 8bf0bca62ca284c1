"""The calls of collections, for threads. Each module is generated from that of the same name in _async/."""
