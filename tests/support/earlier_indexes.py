"""Declares indexes as earlier releases did. Such indexes stay as they are until they are rebuilt."""

from contextlib import contextmanager

import pytest

from ringhold.node.state.statemachine.declared_indexes import DeclaredIndexes


@contextmanager
def gaps_are_not_tracked():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(DeclaredIndexes, "_track_gaps", lambda *_: None)
        yield
