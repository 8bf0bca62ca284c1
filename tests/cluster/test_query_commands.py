"""The queries of a declared index through the client, its views and the command line."""

import json
import subprocess
import sys

from ringhold import Client


def test_a_compound_index_is_found_counted_and_deleted(shared_three):
    """The command line knows the types of the fields."""
    address = shared_three[0].grpc

    def run(*words):
        command = [sys.executable, "-m", "ringhold", *words, "--endpoints", address, "-o", "plain"]
        return subprocess.run(command, capture_output=True, check=True, text=True).stdout

    with Client(address) as client:
        orders = client.namespace("sale/")
        for number in range(6):
            orders.set(str(number), json.dumps({"buyer": 7 + number % 2, "day": f"2026-01-0{number + 1}"}))
        client.create_index("by_buyer", prefix="sale/", fields=["buyer", "day:date"], wait=True)
        try:
            assert run("find", "by_buyer", "7", "--desc", "--limit", "1", "--field", "buyer") == 'sale/4\t{"buyer":7}\n'
            assert run("count", "--index", "by_buyer", "--group") == "7\t3\n8\t3\n"
            assert orders.count_by_value("by_buyer") == [(7, 3), (8, 3)]
            assert sum(each.matches for each in orders.explain_query("by_buyer", 8).nodes) == 3
            assert run("delete-matches", "by_buyer", "7", "--from", "2026-01-02", "--yes") == "2\n"
            assert orders.delete_matches("by_buyer", 8) == 3
            assert list(orders.keys()) == [b"0"]
        finally:
            client.drop_index("by_buyer")
