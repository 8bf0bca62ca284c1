"""Remembers which diagnostic checks a client has run, because each costs requests."""

from collections import defaultdict
from collections.abc import Hashable

from ...errors import InvalidRequest, Reason, format_key
from .index_names import AcceptedNames

SUBJECTS_MAX = 256
"""The limit for each check. Field names can be data, and an application must not pay a request for each."""

SCOPES_MAX = 4
"""The limit for each subject. An application may have a prefix for each user."""


class CheckHistory:
    """The checks that have run, by their *subject* (such as a field) and *scope* (such as a prefix)."""

    def __init__(self) -> None:
        self._scopes: defaultdict[str, dict[Hashable, set[Hashable]]] = defaultdict(dict)
        self.passed: set[Hashable] = set()
        """The subjects whose check before a bulk write has passed. Such a check is never skipped for a limit."""
        self.index_names = AcceptedNames()
        self._models_of_views: dict[bytes, set[tuple[str, bool]]] = {}

    def claim(self, check: str, subject: Hashable, scope: Hashable) -> bool:
        """Returns whether the caller is the first to ask, and is within the limits."""
        subjects = self._scopes[check]
        if subject not in subjects and len(subjects) >= SUBJECTS_MAX:
            return False
        scopes = subjects.setdefault(subject, set())
        if scope in scopes or len(scopes) >= SCOPES_MAX:
            return False
        scopes.add(scope)
        return True

    def claim_view(self, prefix: bytes, model: type, *, has_all_keys: bool) -> None:
        """Refuses the collections of two models in one view, if one has all keys of that view by default.

        A model counts by its name, because a notebook defines its classes again.
        """
        name = f"{model.__module__}.{model.__qualname__}"
        if prefix not in self._models_of_views and len(self._models_of_views) >= SUBJECTS_MAX:
            self._models_of_views.pop(next(iter(self._models_of_views.copy())), None)  # other threads may add some
        models = self._models_of_views.setdefault(prefix, set())
        for other, other_has_all_keys in tuple(models):
            if other != name and (has_all_keys or other_has_all_keys):
                raise InvalidRequest(
                    Reason.ARGUMENT_INVALID,
                    f"the collections of {other} and {name} would share keys under {format_key(prefix)}, and overwrite "
                    'each other: give each a prefix, such as "user/". If both are for the same records, pass prefix=""',
                )
        models.add((name, has_all_keys))

    def release(self, check: str, subject: Hashable) -> None:
        self._scopes[check].pop(subject, None)

    def note_passed(self, subject: Hashable) -> None:
        if len(self.passed) >= SUBJECTS_MAX:
            self.passed.clear()
        self.passed.add(subject)
