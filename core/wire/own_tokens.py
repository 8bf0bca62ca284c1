"""The form of a token that an operator supplies, in `first_users_dir` or with `user create --token-from`."""

import re

OWN_TOKEN = re.compile(rb"[!-~]{32,256}")
"""Nodes store an unsalted hash, which protects only a token that is too long to guess."""
OWN_TOKEN_RULE = "32 to 256 ASCII characters without spaces"  # noqa: S105
