"""The module that the pickles of users, roles and tokens of version 0.3.0 name. It only re-exports them."""

from ...ring.access import *  # noqa: F403
