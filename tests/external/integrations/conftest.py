"""The frameworks send no traces and look for no updates, in this process and in those that it starts."""

import os

os.environ.update(LANGSMITH_TRACING="false", LANGSMITH_TRACING_V2="false", FASTMCP_CHECK_FOR_UPDATES="off")
