"""A checkpointer and a store for LangGraph. See docs/guide/frameworks.md."""

from ...core.host.installation import imports_of_extra

with imports_of_extra("langgraph"):
    from .saver import RingholdSaver
    from .store import RingholdStore

__all__ = ["RingholdSaver", "RingholdStore"]
