"""Backends for frameworks. Each is a thin layer over the public client, and needs the extra of its name.

celery/, django/, langgraph/, key_value.py and limits.py each serve one framework. The other modules are their tools.
"""
