"""The relations of transactions, and the stored values that they are compared with."""

from fuzz.choices import Choices
from support.small_cluster import small_cluster
from support.transacting import transact
from support.virtual_time import virtual_time

from ringhold.api.errors import ConditionNotMet, InvalidRequest
from ringhold.api.proto.ringhold.v1 import kv_pb2

SCALARS = (
    *(b"0", b"-0", b"7", b"7.0", b"70e-1", b"9007199254740993", b"1e400", b"1e-9999999999", b"9" * 300, b"01", b"NaN"),
    *(b'"a"', b'"\\u00e9"', b'"\\ud800"', b'""', b"true", b"false", b"null", b"[7]", b"{}", b" 7 ", b""),
    *(b'"7.0"', b'{"$numberDecimal":"7"}', b'"2026-01-31T12:00Z"', b'{"$date":"2026-01-31"}', b'{"$uuid":7}'),
)
SHAPES = (b"%b", b'{"a":%b}', b'{"a":{"b":%b}}', b'{"a":0,"a":%b}', b'{"a":%b', b'{"\\u0061":%b,"c":' + b"[" * 3_000)
ORDER = ("LESS", "EQUAL", "GREATER", "LESS_OR_EQUAL", "GREATER_OR_EQUAL", "NOT_EQUAL")


def scalar(choices: Choices) -> bytes:
    return choices.octets() if choices.byte() % 4 == 3 else choices.pick(SCALARS)


async def check_judgment(cluster, basis: dict[str, str], basis_holds: bool, choices: Choices) -> None:
    """A judgment has the caller's answer if its basis holds, and is refused otherwise."""
    holds = choices.byte() % 2 == 1
    when = [{"key": b"k", "judgment": {"relation": basis, "holds": holds, "if_relation": basis}}]
    try:
        answer = (await transact(cluster, when=when)).succeeded
    except ConditionNotMet:
        answer = None
    assert answer == (holds if basis_holds else None)


@virtual_time
async def check(data: bytes) -> None:
    """A relation is refused as invalid, or has an answer. The answers for the six operators fit together."""
    choices = Choices(data)
    async with small_cluster("a", is_checked=False) as cluster:
        shape = choices.pick(SHAPES)
        stored = scalar(choices)
        await cluster.store(kv_pb2.SetRequest(key=b"k", value=shape % stored))
        field, operand = choices.pick(("", "a", "a.b", None)), scalar(choices).decode(errors="replace")
        relation, answers = {"field": choices.text() if field is None else field, "operand": operand}, []
        for operator in ORDER:
            when = [{"key": b"k", "relation": {**relation, "operator": f"OPERATOR_{operator}"}}]
            try:
                answers.append((await transact(cluster, when=when)).succeeded)
            except InvalidRequest:
                answers.append(None)
        if answers[0] is not None:
            await check_judgment(cluster, {**relation, "operator": "OPERATOR_LESS"}, answers[0], choices)
        less, equal, greater, at_most, at_least, differs = answers
        assert not (equal and differs)
        if less is not None:
            assert less + equal + greater <= 1
            assert (at_most, at_least) == (less or equal, greater or equal)
            if stored.strip() == b"NaN":  # it has no order, and differs from all numbers
                assert less + equal + greater == 0
            else:
                assert differs == (less or greater)
