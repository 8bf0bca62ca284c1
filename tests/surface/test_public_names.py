"""A new public name is a decision, because every later release has to keep it."""

import pytest
from surface import facts, public_names

import ringhold


def differences():
    listed = facts.parse(public_names.FILE.read_text())
    present = public_names.present_names()
    new = {f"new {each}" for each in facts.breaks(present, listed)}
    return new | {f"gone {each}" for each in facts.breaks(listed, present)}


@pytest.mark.long
def test_the_public_names_are_the_listed_ones():
    """Classes, their members, and the arguments of their methods."""
    assert differences() == set(), "give an internal name an underscore; for a public one, run `make public-names`"


def test_a_new_or_lost_name_is_found(monkeypatch):
    """A member and an argument. A private member is no decision."""
    monkeypatch.setattr(ringhold.Watch, "helper", 1, raising=False)
    monkeypatch.setattr(ringhold.Watch, "_helper", 1, raising=False)
    monkeypatch.setattr(ringhold.Watch, "poll", lambda self, seconds: None)
    found = {each for each in differences() if " Watch" in each}
    assert found == {"new Watch: helper", "new Watch.poll: seconds", "gone Watch.poll: wait"}
