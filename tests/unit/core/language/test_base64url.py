"""URL-safe Base64 is read alike on every version of Python."""

from base64 import b64encode, urlsafe_b64encode

import pytest

from ringhold.core.language.documents.base64url import decode_base64url


@pytest.mark.parametrize("encode", [urlsafe_b64encode, b64encode])
@pytest.mark.parametrize("length", range(4))
def test_both_alphabets_are_read_with_and_without_padding(encode, length):
    """The bytes need both characters in which the alphabets differ. A warning would fail the test."""
    content = b"\xfb\xff\xbf"[:length]
    text = encode(content).decode()
    assert decode_base64url(text) == decode_base64url(text.rstrip("=")) == content


@pytest.mark.parametrize("text", ["a", "abcde", "abcä"])
def test_impossible_text_is_refused(text):
    with pytest.raises(ValueError, match=r"Invalid base64|only ASCII"):
        decode_base64url(text)
