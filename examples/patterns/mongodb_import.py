"""Imports the output of mongoexport as plain JSON. See docs/guide/migrating.md."""

import json
from base64 import b64decode
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from math import isfinite
from tempfile import TemporaryFile
from typing import Any
from uuid import UUID

from ringhold import Client
from ringhold.api.bulk import FileLayout, ImportCounts, import_file


def plain(wrapper: dict[str, Any]) -> Any:
    match wrapper:
        case {"$date": int(milliseconds)}:  # a date before 1970, or any date in the canonical format
            return (datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=milliseconds)).isoformat()
        case {"$oid": text} | {"$date": text} | {"$numberDecimal": text}:
            return text
        case {"$numberInt": text} | {"$numberLong": text}:
            return int(text)
        case {"$numberDouble": text}:
            return float(text) if isfinite(float(text)) else None  # JSON has no NaN and no infinity
        case {"$binary": {"base64": text, "subType": "04"}}:
            return str(UUID(bytes=b64decode(text)))
    return wrapper


def import_documents(client: Client, lines: Iterable[str], prefix: bytes) -> ImportCounts:
    with TemporaryFile() as converted:
        for line in lines:
            converted.write(json.dumps(json.loads(line, object_hook=plain)).encode() + b"\n")
        converted.seek(0)
        return import_file(client, converted, FileLayout(keys=["_id"], prefix=prefix))


RELAXED = (
    '{"_id":{"$oid":"65a100000000000000000001"},"born":{"$date":"1990-05-01T00:00:00Z"},'
    '"credit":{"$numberDecimal":"19.90"},"visits":3,"score":{"$numberDouble":"Infinity"}}'
)
CANONICAL = (
    '{"_id":{"$oid":"65a100000000000000000002"},"born":{"$date":{"$numberLong":"-305164800000"}},'
    '"credit":{"$numberDecimal":"4.50"},"visits":{"$numberInt":"7"},"score":{"$numberDouble":"1.5"},'
    '"device":{"$binary":{"base64":"ABEiM0RVZneImaq7zN3u/w==","subType":"04"}}}'
)

with Client() as client:
    # For a real export, pass `open("customers.json", encoding="utf-8")`.
    print(import_documents(client, [RELAXED, CANONICAL], b"migrated/").stored)  # 2
    customers = client.with_codec("json").namespace("migrated/")
    print(customers.query({"born": {"$lt": datetime(2000, 1, 1, tzinfo=UTC)}}, allow_scan=True).count())  # 2
    print(customers.query({"credit": {"$gt": Decimal(5)}, "visits": 3}, allow_scan=True).count())  # 1
    second = customers.get("65a100000000000000000002").value
    print(second["born"], second["visits"], second["score"])  # 1960-05-01T00:00:00+00:00 7 1.5
    print(second["device"])  # 00112233-4455-6677-8899-aabbccddeeff
