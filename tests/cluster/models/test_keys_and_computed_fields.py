"""A collection with int keys and an indexed computed field, on a real cluster."""

import json
from concurrent.futures import ThreadPoolExecutor
from typing import ClassVar

import pytest
from pydantic import BaseModel, computed_field
from support.nodes import run_ringhold

from ringhold import Client, Index

pytestmark = pytest.mark.exhaustive


class Song(BaseModel, extra="forbid"):
    __indexes__: ClassVar = (Index("songs_by_score", "score"),)

    plays: int = 0
    likes: int = 0

    @computed_field
    @property
    def score(self) -> int:
        return self.plays + 100 * self.likes


def test_concurrent_patches_of_two_fields_leave_the_right_value_under_the_text_of_the_key(shared_three):
    with Client([node.grpc for node in shared_three]) as client:
        songs = client.collection(Song, prefix="songs/", key_type=int)
        songs.ensure_indexes()
        songs.set(7, Song())
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda name: songs.patch(7, add={name: 1}), ["plays", "likes"] * 10))
        assert [each.key for each in songs.query({"score": 1_010})] == [7]
        done = run_ringhold("get", "songs/7", "-o", "plain", "--endpoints", shared_three[0].grpc)
        assert done.returncode == 0, done.stderr
        assert json.loads(done.stdout) == {"plays": 10, "likes": 10, "score": 1_010}
        client.drop_index("songs_by_score", wait=True)
