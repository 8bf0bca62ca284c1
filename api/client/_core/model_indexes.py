"""The module that the pickles of versions 0.2.0 and 0.3.0 name. Only _internal/deprecated.py imports it."""

from .._models.model_indexes import Index, RecordPage  # noqa: F401
