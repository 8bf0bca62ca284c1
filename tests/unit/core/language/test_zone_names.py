"""A zone's name means what it means to `zoneinfo`, also on a node with another database."""

import json
import zoneinfo
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from ringhold.api.errors import InvalidRequest
from ringhold.api.proto.ringhold.v1 import indexes_pb2
from ringhold.core.language.aggregates.aggregations import Field
from ringhold.core.language.filters.parsing import parse_filter
from ringhold.core.language.indexes import time_zones, zone_histories
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.indexes.time_zones import TimeZone, abbreviated
from ringhold.core.wire.declared_indexes import declared_index_of, outdated_text
from ringhold.node.control.indexes.requested import asks_for, asks_for_successor
from ringhold.node.state.statemachine.catalog import definition_of, entry_of

ODD_ZONES = ["Europe/Dublin", "Asia/Gaza", "Asia/Tokyo", "Pacific/Apia", "America/Nuuk", "Australia/Lord_Howe"]


def on_day(zone):
    return json.dumps({"at": {"$date": "2010-07-01", "$zone": zone}})


def offset_of_clock(zone, naive):
    """With slim zone files, `zoneinfo` invents a repeated hour in Nuuk in 2023. Its way back from UTC is right."""
    readings = [naive.replace(tzinfo=zone, fold=fold) for fold in (0, 1)]
    real = [each for each in readings if each.astimezone(UTC).astimezone(zone).replace(tzinfo=None) == naive]
    return (real or readings)[0].utcoffset()


def check_like_zoneinfo(name):
    zone, expected = TimeZone.parse(TimeZone.parse(name).text), zoneinfo.ZoneInfo(name)
    changes_s = [*zone_histories.read_history(name).moments_s, *range(0, 2**32, 2**26)]
    for change_s in changes_s:
        for seconds in (-3600, -1, 0, 3600):
            moment = datetime.fromtimestamp(0, UTC) + timedelta(seconds=change_s + seconds)
            local = moment.astimezone(expected)
            assert zone.offset_at(moment) == local.utcoffset(), (name, moment)
            naive = local.replace(tzinfo=None) + timedelta(seconds=1)  # may be skipped
            assert zone.localized(naive).utcoffset() == offset_of_clock(expected, naive), (name, naive)


@pytest.mark.parametrize("name", ["Europe/Berlin", "Etc/GMT+5", *ODD_ZONES])
def test_offsets_are_those_of_zoneinfo(name):
    """Around each transition, in both directions."""
    check_like_zoneinfo(name)


@pytest.mark.exhaustive
def test_all_zones_of_this_machine():
    """None has a rule or a size that is refused."""
    for name in zoneinfo.available_timezones() - {"localtime", "build/etc/localtime"}:  # files that are no zones
        check_like_zoneinfo(name)


@pytest.mark.parametrize(
    ("given", "sent"), [("JST-9", "+09:00"), ("IST-5:30", "+05:30"), ("<-03>3", "-03:00"), ("Etc/UTC", "UTC")]
)
def test_a_constant_zone_travels_as_its_offset(given, sent):
    """Nodes of every release know that form."""
    assert TimeZone.parse(given).text == sent


@pytest.mark.parametrize(
    "text", ["Europe/Berlim", "Europe", "localtime", "../UTC", "UTC+2", "Europe/Berlin~00000000", "Any~" + "A" * 20]
)
def test_a_doubtful_zone_is_refused(text):
    """In the variable TZ, UTC+2 is two hours west."""
    with pytest.raises(InvalidRequest, match=r"the zone .* is invalid"):
        parse_filter(on_day(text))


def test_what_travels_needs_no_database(monkeypatch):
    """The transitions of Gaza are longer than a field or the filter of an index may otherwise be."""
    definition = IndexDefinition.parse("i", b"", ["at:datetime:zone=Asia/Gaza"], filter_text=on_day("Asia/Gaza"))
    group = Field.parse("at:day:zone=Asia/Gaza")
    monkeypatch.setattr(time_zones, "_from_database", pytest.fail)
    assert definition_of(entry_of(definition, 1)) == definition
    assert Field.parse(str(group)) == group


@pytest.mark.parametrize(("place", "is_same"), [(0, True), (-1, False)])
def test_an_index_from_another_database(place, is_same):
    """It can be declared again. Only a difference since 1970 makes it another rebuild."""
    history = TimeZone.parse("Europe/Berlin").history
    moments_s = list(history.moments_s)
    moments_s[place] += 60
    field = f"at:datetime:zone=Europe/Berlin~{replace(history, moments_s=tuple(moments_s)).encode()}"
    sent = indexes_pb2.IndexDefinition(name="i", fields=["at:datetime:zone=Europe/Berlin"])
    existing = IndexDefinition.parse("i", b"", [field])
    assert (asks_for(sent, existing), asks_for_successor(sent, existing)) == (True, is_same)
    listed = declared_index_of(
        indexes_pb2.DeclaredIndex(definition={"name": "i", "fields": [field], "rules": 2}, state=2)
    )
    assert ("other transitions of Europe/Berlin" in outdated_text(listed)) != is_same
    assert not asks_for(sent, IndexDefinition.parse("i", b"", ["at:datetime:zone=Europe/Paris"]))


def test_the_short_form_of_messages_can_be_given_again():
    """An error may advise a command that has it."""
    whole = parse_filter(on_day("Europe/Berlin")).text
    assert len(abbreviated(whole)) < 80
    assert parse_filter(abbreviated(whole)).text == whole


def test_files_with_and_without_the_changes_of_the_rule(monkeypatch):
    """Debian lists them until 2037, and the package tzdata does not. Both must give the same index."""
    zone = TimeZone.parse("Europe/London")
    count = sum(each < datetime(1996, 6, 1, tzinfo=UTC).timestamp() for each in zone.history.moments_s)
    for listed in (count, count + 1, count + 2):
        history = replace(
            zone.history, moments_s=zone.history.moments_s[:listed], offsets_s=zone.history.offsets_s[: listed + 1]
        )
        monkeypatch.setattr(zone_histories, "read_history", {"Europe/London": history}.get)
        assert time_zones._from_database.__wrapped__("Europe/London") == zone


def test_a_system_without_zone_files_uses_the_required_package(monkeypatch):
    zone = TimeZone.parse("Europe/London")
    monkeypatch.setattr(zoneinfo, "TZPATH", ())
    assert time_zones._from_database.__wrapped__("Europe/London") == zone
