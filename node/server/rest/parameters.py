"""The headers and parameters that several routes have in common.

Each route has a class of `Parameters`, from which api/openapi.json is made. A field whose name on the wire begins with
a capital letter is a header. The one that the route's path names is a part of the path. All others are query
parameters. A byte that is not UTF-8 is a surrogate, as in `os.fsdecode`.
"""

from typing import Annotated, TypeAlias

from msgspec import Meta, Struct, field

from ringhold.core.language.documents.json_forms import TypeName
from ringhold.core.text.durations import DURATION

ANCHOR = "Ringhold-Anchor"
BEHIND = "Ringhold-Behind"
CLUSTER_ID = "Ringhold-Cluster-Id"
CREATE_VERSION = "Ringhold-Create-Version"
INDEX = "Ringhold-Index"
REQUEST_ID = "Ringhold-Request-Id"
TIMEOUT = "Ringhold-Timeout"
TTL = "Ringhold-TTL"
TYPED_INDEX = "Ringhold-Typed-Index"


def text(description: str, pattern: str, *examples: str) -> Meta:
    return Meta(description=description, pattern=f"^({pattern})$", examples=list(examples) or None)


Stale: TypeAlias = Annotated[bool, Meta(description="Read from any replica. The newest writes may be missing.")]
ValueType: TypeAlias = Annotated[TypeName, Meta(description="The type of the index values, if they are not strings.")]


class Parameters(Struct, kw_only=True):
    """The parameters of every route that reads or changes data."""

    timeout: Annotated[
        str,
        text(
            "A timeout such as 2s, applied to the upload and again to the operation. Default: 10s; at most 1m.",
            DURATION,
        ),
    ] = field(default="", name=TIMEOUT)
    cluster_id: Annotated[str, Meta(description="Refuse the request unless the node is in this cluster.")] = field(
        default="", name=CLUSTER_ID
    )
