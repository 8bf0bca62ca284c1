"""The changelog's step for the values that the `json` codec refuses keeps the spelling that 0.11.0 has stored."""

import inspect
import json
from datetime import datetime, timedelta
from decimal import Decimal
from zoneinfo import ZoneInfo

import msgspec
import pytest
from support.releases import RELEASE_0_11

from ringhold import Client

pytestmark = pytest.mark.long


def refused_parts():
    london = ZoneInfo("Europe/London")
    winter, summer = datetime(2026, 1, 5, 9, tzinfo=london), datetime(2026, 7, 5, 9, 0, 0, 500_000, tzinfo=london)
    values = [winter, summer, winter.replace(tzinfo=None), timedelta(seconds=90), Decimal("1.10"), Decimal("1E+3")]
    return values, [7, 1.5, True, None]


WRITING = f"""
import sys
from datetime import datetime, timedelta
from decimal import Decimal
from zoneinfo import ZoneInfo
from ringhold import Client

{inspect.getsource(refused_parts)}
values, keys = refused_parts()
with Client.local(sys.argv[1]) as client:
    client.with_codec("json").set("old", [values, dict.fromkeys(keys)])
"""


def test_converted_values_are_stored_as_before(tmp_path):
    """`isoformat()` and `str(key)` would differ for London's winter, True and None."""
    written = RELEASE_0_11.python("-c", WRITING, str(tmp_path / "data"))
    assert written.returncode == 0, written.stderr
    values, keys = refused_parts()
    with Client.local(tmp_path / "data") as client:
        view = client.with_codec("json")
        view.set("new", [list(map(msgspec.to_builtins, values)), dict.fromkeys(map(json.dumps, keys))])
        assert client.get("new").value == client.get("old").value
        assert msgspec.convert(view.get("old").value[0][3], timedelta) == timedelta(seconds=90)
