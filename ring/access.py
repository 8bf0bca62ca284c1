"""The module that the pickles of users, roles and tokens of versions 0.1.0 and 0.2.0 name. Nothing imports it."""

from ..api._internal.access_rules import *  # noqa: F403
