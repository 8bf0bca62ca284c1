"""The module that the pickles of users, roles and tokens of version 0.3.0 name. Nothing imports it."""

from ...ring.access import *  # noqa: F403
