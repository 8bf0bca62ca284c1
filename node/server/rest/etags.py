"""Entity tags (RFC 9110, section 8.8.3). The tag of a record is its version.

A proxy that compresses an answer makes its tag weak (nginx) or appends the coding (Apache, Caddy). The tag still names
exactly one version, so it is accepted where the RFC demands a strong one.
"""

import re

VERSION = "[1-9][0-9]{0,17}"
TAG = '(W/)?"[!#-~]*"'
NO_VERSION = 2**63 - 1
"""No record ever has this version."""

LIST_MEMBER = re.compile(r'(?:W/)?"[^"]*"|[^\s,]+')
OWN_TAG = re.compile(rf'({VERSION})|(?:W/)?"({VERSION})(?:-(?:gzip|deflate|br|zstd))?"')


def tag_of(version: int) -> str:
    return f'"{version}"'


def version_in(tag: str) -> int:
    """The version that a tag names. The quotes are optional, because shells remove them.

    >>> [version_in(tag) for tag in ('"17"', "17", 'W/"17"', '"17-gzip"')], version_in('"a17"') == NO_VERSION
    ([17, 17, 17, 17], True)
    """
    own = OWN_TAG.fullmatch(tag)
    return int(own[1] or own[2]) if own else NO_VERSION


def has_tag(header: str, version: int) -> bool:
    """Whether a list of tags includes a version.

    >>> has_tag('"3", W/"17"', 17), has_tag("*", 17), has_tag('"170"', 17), has_tag('"3,17,4"', 17)
    (True, True, False, False)
    """
    return header == "*" or version in map(version_in, LIST_MEMBER.findall(header))
