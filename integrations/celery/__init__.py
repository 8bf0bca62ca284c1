"""The result backend for Celery, which the URLs `ringhold://…` select. See docs/guide/frameworks.md."""

from .backend import RingholdBackend

__all__ = ["RingholdBackend"]
