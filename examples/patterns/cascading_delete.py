"""A cascading delete that survives a crash. See docs/guide/recipes.md."""

from dataclasses import dataclass

from ringhold import Client, Index, TransactionScope


@dataclass
class Topic:
    __indexes__ = (Index("topics_by_deleted", "deleted"),)

    title: str
    deleted: bool = False


@dataclass
class Reply:
    __indexes__ = (Index("replies_by_topic", "topic"),)

    topic: int
    text: str


with Client() as client:
    topics = client.collection(Topic, prefix="forum/topic/", key_type=int)
    replies = client.collection(Reply, prefix="forum/reply/", key_type=int)
    topics.ensure_indexes()
    replies.ensure_indexes()

    def reply(key: int, topic: int, text: str) -> bool:
        def run(txn: TransactionScope[Reply, int]) -> bool:
            parent = txn.of(topics).get(topic, default=None)
            if parent is None or parent.value.deleted:
                return False
            txn.set(key, Reply(topic, text))
            return True

        return replies.transaction(run)

    def finish_deletes() -> None:  # call it after each mark, and when the program starts
        for topic in topics.query({"deleted": True}):
            replies.query({"topic": topic.key}).delete()
            topics.delete(topic.key)

    topics.set(1, Topic("Tea"))
    print(reply(1, 1, "Green"), reply(2, 1, "Black"))  # True True
    topics.patch(1, {"deleted": True})
    print(reply(3, 1, "White"))  # False
    finish_deletes()
    print(topics.count(), replies.count())  # 0 0
