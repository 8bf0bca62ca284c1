"""A bucket of S3, or of a server with its API, as the place of backups. It needs the extra `s3`.

The endpoint, the region and the credentials are found by boto3, as for the AWS command line.
"""

import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, suppress
from datetime import datetime
from email.utils import parsedate_to_datetime
from functools import partial
from itertools import islice
from operator import itemgetter
from typing import Any, TypeVar

import boto3
from botocore import exceptions
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from botocore.retries.standard import RetryContext, ThrottledRetryableChecker, TransientRetryableChecker
from botocore.session import get_session
from botocore.utils import parse_timestamp
from urllib3.exceptions import HTTPError

from ...core.wire.backoff import longest_pause_s
from .envelope import FILE_BYTES_MAX
from .errors import BackupDamaged, DestinationFailed, FileInArchive
from .stores import StoredFile
from .workers import REQUESTS_IN_FLIGHT, pause_work

Result = TypeVar("Result")

CONFIG = Config(
    connect_timeout=10,
    read_timeout=60,
    retries={"mode": "standard"},
    max_pool_connections=2 * REQUESTS_IN_FLIGHT,
    # Each file has a checksum of its own. boto3 crashes on an error that carries the object's, as those of MinIO do.
    response_checksum_validation="when_required",
)

PATIENCE_S = 120.0
"""How long a request is repeated. boto3 gives up within seconds. Higher: a snapshot's lease may end meanwhile."""

REMOVED_AT_ONCE_MAX = 1000
"""The limit of S3."""

READ_BYTES_MAX = 1 << 20

FIRST_PAUSE_S = 0.25
PAUSE_S_MAX = 8.0

LONE_FAILURES_MAX = 6
"""An object counts as damaged if it can't be read within PATIENCE_S, and this many reads in a row have failed as bit
rot would while another object could be read. For a while, a bad network looks the same."""

FAILURES = (BotoCoreError, ClientError, HTTPError)
"""While it reads a body, boto3 lets some errors of urllib3 pass, such as those of TLS."""

CREDENTIAL_FAILURES = (OSError, RuntimeError)
"""boto3 raises these for a missing program or token file of a provider, and for credentials that have expired."""

BROKEN_DOWNLOADS = (exceptions.ResponseStreamingError, exceptions.IncompleteReadError, HTTPError)
PASSING_STATUSES = (408, 429, 500, 502, 503, 504)
DAMAGED_UPLOAD = "BadDigest"
"""The content has changed on its way. Only the legacy mode of boto3 repeats such a request."""
CHECKSUM_REFUSALS = ("NotImplemented", "XAmzContentSHA256Mismatch", "MissingContentLength", "InvalidArgument")
"""How servers answer an upload if they do not know the checksums that boto3 adds."""


class S3Store:
    """A `BackupStore` below a prefix of a bucket. An object appears whole or not at all, and is durable then."""

    def __init__(self, *, bucket: str, prefix: str, note: Callable[[str], object]) -> None:
        self._bucket = bucket
        self._prefix = f"{prefix}/" if prefix else ""
        self._note = note
        self._has_answered = False
        self._damaged: set[str] = set()
        """The files found damaged. A command may read a file several times, and waits for it only once."""
        try:
            session = get_session()
            session.get_component("response_parser_factory").set_parser_defaults(timestamp_parser=parse_time)
            self._client = boto3.session.Session(botocore_session=session).client("s3", config=CONFIG)
        except (BotoCoreError, ValueError, *CREDENTIAL_FAILURES) as error:
            raise DestinationFailed(f"can't use {self}: {explained(error)}") from error

    def __str__(self) -> str:
        return f"s3://{self._bucket}/{self._prefix}".removesuffix("/")

    def directories(self) -> list[str]:
        found = self._listed(self._prefix, "CommonPrefixes", Delimiter="/")
        return [each["Prefix"].removeprefix(self._prefix).removesuffix("/") for each in found]

    def is_link(self, _directory: str, /) -> bool:
        return False

    def files(self, directory: str, prefix: str = "") -> Iterator[StoredFile]:
        path = f"{self._prefix}{directory}/"
        for each in self._listed(path + prefix, "Contents", Delimiter="/"):
            yield StoredFile(each["Key"].removeprefix(path), each["Size"], each["LastModified"].timestamp())

    def names_after(self, prefix: str, name: str) -> Iterator[str]:
        for each in self._listed(self._prefix + prefix, "Contents", StartAfter=self._prefix + name):
            yield each["Key"].removeprefix(self._prefix)

    def now_s(self) -> float:
        request = partial(self._client.list_objects_v2, Bucket=self._bucket, Prefix=self._prefix, Delimiter="/")
        headers = self._repeated("list", "", partial(request, MaxKeys=1))["ResponseMetadata"]["HTTPHeaders"]
        try:
            return parsedate_to_datetime(str(headers.get("date"))).timestamp()
        except ValueError as error:
            raise DestinationFailed(f"can't tell the age of files in {self}: the server sends no date") from error

    def read(self, name: str, bytes_max: int) -> bytes | None:
        lone_failures = 0

        def attempt() -> bytes | None:
            nonlocal lone_failures
            try:
                return self._download(name, bytes_max)
            except FAILURES as error:
                # A *lone* failure: only this object fails.
                is_lone = may_be_rotten(error) and self._delivers_other_than(name)
                self._has_answered |= is_lone
                lone_failures = lone_failures + 1 if is_lone else 0
                if is_lone and name in self._damaged:
                    raise undelivered(name, error) from error
                raise

        try:
            return self._repeated("read", name, attempt)
        except DestinationFailed as error:
            if code_of(error.__cause__) == "InvalidObjectState":
                raise FileInArchive(
                    f"{self}/{name} is in an archive storage class, probably because of a lifecycle rule. Exclude the "
                    "backups from that rule. To read archived backups, first restore their objects, for example with "
                    "`aws s3api restore-object`"
                ) from error
            if lone_failures < LONE_FAILURES_MAX:
                raise
            self._damaged.add(name)
            raise undelivered(name, error.__cause__ or error) from error

    def write(self, name: str, content: bytes) -> None:
        request = partial(self._client.put_object, Bucket=self._bucket, Key=self._prefix + name, Body=content)
        self._repeated("write", name, request)

    def remove(self, directory: str, names: Iterable[str]) -> None:
        keys = (f"{self._prefix}{directory}/{name}" for name in names)
        while batch := list(islice(keys, REMOVED_AT_ONCE_MAX)):
            if len(batch) > 1 and self._repeated("remove", directory, partial(self._removes_at_once, batch)):
                continue
            for key in batch:
                self._repeated("remove", key.removeprefix(self._prefix), partial(self._remove_object, key))

    def _remove_object(self, key: str) -> None:
        with suppress(self._client.exceptions.NoSuchKey):  # AWS answers 204 for it, but Google Cloud Storage 404
            self._client.delete_object(Bucket=self._bucket, Key=key)

    def _removes_at_once(self, keys: list[str]) -> bool:
        """Try a bulk delete, which some servers lack. After False, single requests succeed or tell what is wrong."""
        wanted = {"Objects": [{"Key": each} for each in keys], "Quiet": True}
        try:
            return not self._client.delete_objects(Bucket=self._bucket, Delete=wanted).get("Errors")
        except ClientError as error:
            if may_pass(error):
                raise
            return False

    def _download(self, name: str, bytes_max: int) -> bytes | None:
        try:
            answer = self._client.get_object(Bucket=self._bucket, Key=self._prefix + name)
        except self._client.exceptions.NoSuchKey:
            return None
        with closing(answer["Body"]) as body:
            # Only an empty read tells a broken connection from a short object. A reply need not give its length.
            content = bytearray()
            while len(content) < bytes_max and (part := body.read(min(READ_BYTES_MAX, bytes_max - len(content)))):
                content += part
            return bytes(content)

    def _delivers_other_than(self, name: str) -> bool:
        """Whether the server delivers another object of the same backup."""
        directory = self._prefix + name.rpartition("/")[0]
        try:
            page = self._client.list_objects_v2(Bucket=self._bucket, Prefix=f"{directory}/")
            others = [each for each in page.get("Contents", ()) if each["Size"] and each["Key"] != self._prefix + name]
            if not others:
                return False
            # The smallest is the least likely to have rotted, too.
            smallest = min(others, key=itemgetter("Size"))
            return self._download(smallest["Key"].removeprefix(self._prefix), FILE_BYTES_MAX) is not None
        except FAILURES:
            return False

    def _listed(self, prefix: str, kind: str, **options: str) -> Iterator[dict[str, Any]]:
        request = partial(self._client.list_objects_v2, Bucket=self._bucket, Prefix=prefix, **options)
        while True:
            page = self._repeated("list", prefix.removeprefix(self._prefix), request)
            yield from page.get(kind, ())
            if not page.get("IsTruncated"):
                return
            token = page.get("NextContinuationToken")
            if not token or token == request.keywords.get("ContinuationToken"):
                raise DestinationFailed(f"can't list {self}: the server cuts the list, and does not continue it")
            request = partial(request, ContinuationToken=token)

    def _repeated(self, verb: str, name: str, request: Callable[[], Result]) -> Result:
        """Make a request until it succeeds, or fails in a way that waiting does not mend. All requests allow that."""
        deadline = time.monotonic() + PATIENCE_S
        failures = 0
        while True:
            try:
                result = request()
            except (*FAILURES, *CREDENTIAL_FAILURES) as error:
                self._has_answered |= isinstance(error, ClientError)
                problem = f"can't {verb} {self}/{name}: {explained(error)}"
                # A server that has never answered probably has another address, which the user should learn at once.
                if not self._has_answered or not may_pass(error) or time.monotonic() >= deadline:
                    raise DestinationFailed(problem) from error
                if not failures:
                    self._note(f"{problem}; trying again for {PATIENCE_S:.0f} s")
            else:
                self._has_answered = True
                return result
            pause_work(longest_pause_s(failures, FIRST_PAUSE_S, PAUSE_S_MAX))
            failures += 1


def parse_time(text: str) -> datetime:
    """Parse a timestamp quickly. The parser of boto3 guesses the format, which takes most of the time of a listing."""
    for parse in (datetime.fromisoformat, parsedate_to_datetime):
        with suppress(ValueError):
            return parse(text)
    guessed: datetime = parse_timestamp(text)
    return guessed


def undelivered(name: str, error: BaseException) -> BackupDamaged:
    return BackupDamaged(f"{name} is damaged: the server delivers others, but not it: {error}")


def code_of(error: BaseException | None) -> str | None:
    return error.response.get("Error", {}).get("Code") if isinstance(error, ClientError) else None


def may_pass(error: Exception) -> bool:
    if isinstance(error, ClientError):
        status = error.response.get("ResponseMetadata", {}).get("HTTPStatusCode")
        context = RetryContext(attempt_number=1, parsed_response=error.response)
        checkers = (TransientRetryableChecker(), ThrottledRetryableChecker())
        is_passing = status in PASSING_STATUSES or code_of(error) == DAMAGED_UPLOAD
        return is_passing or any(each.is_retryable(context) for each in checkers)
    if isinstance(error, exceptions.CredentialRetrievalError):  # the service that renews them is out of reach
        return True
    return isinstance(error, (exceptions.ConnectionError, exceptions.HTTPClientError, *BROKEN_DOWNLOADS))


def may_be_rotten(error: Exception) -> bool:
    """Whether an error may mean bit rot. MinIO answers 503 for a bad first block, and breaks off at a later one."""
    return isinstance(error, BROKEN_DOWNLOADS) or code_of(error) in ("SlowDownRead", "InternalError")


def explained(error: Exception) -> str:
    if isinstance(error, exceptions.NoCredentialsError):
        return "there are no credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE"
    if isinstance(error, ClientError) and error.operation_name == "PutObject" and code_of(error) in CHECKSUM_REFUSALS:
        return f"{error}; if the server rejects checksums, set AWS_REQUEST_CHECKSUM_CALCULATION=when_required"
    if isinstance(error, CREDENTIAL_FAILURES) and not isinstance(error, FAILURES):
        return f"{error}; check the AWS credentials"
    return str(error)
