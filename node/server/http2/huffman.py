"""Decodes the Huffman code of HPACK (RFC 7541, section 5.2), one byte at a time. No I/O.

A *state* stands for the bits that have been read of an unfinished code. Two tables give, for each state and the next
byte, the symbols that this byte completes and the next state. They take 1 MiB.
"""

from functools import cache

SYMBOLS_BY_CODE_LENGTH = {
    5: b"012aceiost",
    6: b" %-./3456789=A_bdfghlmnpru",
    7: b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    8: b"&*,;XZ",
    10: b'!"()?',
    11: b"'+|",
    12: b"#>",
    13: b"\0$@[]~",
    14: b"^}",
    15: b"<`{",
    19: bytes.fromhex("5cc3d0"),
    20: bytes.fromhex("808283a2b8c2e0e2"),
    21: bytes.fromhex("99a1a7acb0b1b3d1d8d9e3e5e6"),
    22: bytes.fromhex("8184858688929a9ca0a3a4a9aaadb2b5b9babbbdbec4c6e4e8e9"),
    23: bytes.fromhex("0187898a8b8c8d8f93959697989b9d9ea5a6a8aeafb4b6b7bcbfc5e7ef"),
    24: bytes.fromhex("098e9091949fabced7e1eced"),
    25: bytes.fromhex("c7cfeaeb"),
    26: bytes.fromhex("c0c1c8c9cacdd2d5dadbeef0f2f3ff"),
    27: bytes.fromhex("cbccd3d4d6dddedff1f4f5f6f7f8fafbfcfdfe"),
    28: bytes.fromhex("020304050607080b0c0e0f1011121314151718191a1b1c1d1e1f7fdcf9"),
    30: bytes.fromhex("0a0d16"),
}
"""RFC 7541, appendix B. The code is canonical: in this order, each symbol has the lowest code that is still free."""

END_OF_STRING = "1" * 30
"""The code that is left. A string must not contain it, and is padded with up to seven of its bits."""


class InvalidBlock(Exception):
    """A header block is not valid HPACK. The client's table is then unknown, so the connection must end."""


def assign_codes() -> dict[str, bytes]:
    """Return the symbol of each code.

    >>> assign_codes()["010100"]
    b' '
    """
    symbols: dict[str, bytes] = {}
    code = 0
    for length in range(1, len(END_OF_STRING) + 1):
        code *= 2
        for symbol in SYMBOLS_BY_CODE_LENGTH.get(length, b""):
            symbols[f"{code:0{length}b}"] = bytes((symbol,))
            code += 1
    return symbols


def build_tables() -> tuple[list[list[bytes]], list[list[int]], frozenset[int]]:
    """Return the two tables, and the states in which a string may end. State 0 is the beginning of a code."""
    symbols = assign_codes()
    beginnings = {code[:length] for code in symbols for length in range(len(code))}
    states = {bits: state for state, bits in enumerate([*sorted(beginnings), END_OF_STRING])}

    @cache
    def row(bits: str, further_bits: int) -> tuple[list[bytes], list[int]]:
        """Return the completed symbols and the state, for each value that so many further bits can have."""
        if bits == END_OF_STRING:  # no byte leads out of this state
            return [b""] * 2**further_bits, [states[bits]] * 2**further_bits
        if (symbol := symbols.get(bits)) is not None:
            later_symbols, next_states = row("", further_bits)
            return [symbol + each for each in later_symbols], next_states
        if not further_bits:
            return [b""], [states[bits]]
        zero, one = row(bits + "0", further_bits - 1), row(bits + "1", further_bits - 1)
        return zero[0] + one[0], zero[1] + one[1]

    rows = [row(bits, 8) for bits in states]
    row.cache_clear()
    final_states = frozenset(states[END_OF_STRING[:length]] for length in range(8))
    return [each[0] for each in rows], [each[1] for each in rows], final_states


COMPLETED_SYMBOLS, NEXT_STATE, FINAL_STATES = build_tables()


def decode_huffman(encoded: bytes) -> bytes:
    """Return the string. Raises InvalidBlock.

    >>> decode_huffman(bytes.fromhex("a8eb10649cbf"))
    b'no-cache'
    """
    symbols = []
    state = 0
    for byte in encoded:
        symbols.append(COMPLETED_SYMBOLS[state][byte])
        state = NEXT_STATE[state][byte]
    if state not in FINAL_STATES:
        raise InvalidBlock("a string is not valid Huffman code")
    return b"".join(symbols)
