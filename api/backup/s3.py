"""A bucket of S3, or of a server with its API, as the place of backups. It needs the extra `s3`.

The endpoint, the region and the credentials are found by boto3, as for the AWS command line.
"""

from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError, NoCredentialsError

from .errors import DestinationFailed
from .stores import StoredFile

CONFIG = Config(connect_timeout=10, read_timeout=60, retries={"mode": "standard"}, max_pool_connections=16)


class S3Store:
    """A `BackupStore` below a prefix of a bucket. An object appears whole or not at all, and is durable then."""

    def __init__(self, bucket: str, prefix: str) -> None:
        self._bucket = bucket
        self._prefix = f"{prefix}/" if prefix else ""
        try:
            self._client = boto3.session.Session().client("s3", config=CONFIG)
        except (BotoCoreError, ValueError) as error:
            raise DestinationFailed(f"can't use {self}: {error}") from error

    def __str__(self) -> str:
        return f"s3://{self._bucket}/{self._prefix}".removesuffix("/")

    def folders(self) -> list[str]:
        found = self._listed(self._prefix, "CommonPrefixes")
        return [each["Prefix"].removeprefix(self._prefix).removesuffix("/") for each in found]

    def files(self, folder: str) -> Iterator[StoredFile]:
        prefix = f"{self._prefix}{folder}/"
        for each in self._listed(prefix, "Contents"):
            yield StoredFile(each["Key"].removeprefix(prefix), each["Size"], each["LastModified"].timestamp())

    def read(self, name: str, bytes_max: int) -> bytes | None:
        with self._failing_as("read", name):
            try:
                answer = self._client.get_object(Bucket=self._bucket, Key=self._prefix + name)
            except self._client.exceptions.NoSuchKey:
                return None
            with closing(answer["Body"]) as body:
                # Only a read to the end tells a broken connection from a short object.
                return bytes(body.read() if answer["ContentLength"] <= bytes_max else body.read(bytes_max))

    def write(self, name: str, content: bytes) -> None:
        with self._failing_as("write", name):
            self._client.put_object(Bucket=self._bucket, Key=self._prefix + name, Body=content)

    def remove(self, folder: str, names: Iterable[str]) -> None:
        for name in names:
            with self._failing_as("remove", f"{folder}/{name}"):
                self._client.delete_object(Bucket=self._bucket, Key=f"{self._prefix}{folder}/{name}")

    def _listed(self, prefix: str, kind: str) -> Iterator[dict[str, Any]]:
        with self._failing_as("list", prefix.removeprefix(self._prefix)):
            pages = self._client.get_paginator("list_objects_v2")
            for page in pages.paginate(Bucket=self._bucket, Prefix=prefix, Delimiter="/"):
                yield from page.get(kind, ())

    @contextmanager
    def _failing_as(self, verb: str, name: str) -> Iterator[None]:
        what = f"can't {verb} {self}/{name}"
        try:
            yield
        except NoCredentialsError as error:
            advice = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE"
            raise DestinationFailed(f"{what}: there are no credentials; {advice}") from error
        except (BotoCoreError, ClientError) as error:
            raise DestinationFailed(f"{what}: {error}") from error
