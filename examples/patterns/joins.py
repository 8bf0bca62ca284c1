"""Joins and foreign keys. See docs/guide/recipes.md."""

from dataclasses import dataclass

from ringhold import Client, Index, KeyNotFound, TransactionScope


@dataclass
class Author:
    name: str


@dataclass
class Book:
    __indexes__ = (Index("books_by_author", "author", "year"),)

    author: int
    title: str
    year: int


with Client() as client:
    authors = client.collection(Author, prefix="library/author/", key_type=int)
    books = client.collection(Book, prefix="library/book/", key_type=int)
    books.ensure_indexes()

    def add_book(key: int, book: Book) -> None:
        def run(txn: TransactionScope[Book, int]) -> None:
            txn.of(authors).get(book.author)  # the commit needs the author to be still there
            txn.set(key, book)

        books.transaction(run)

    authors.set(1, Author("Austen"))
    authors.set(2, Author("Shelley"))
    add_book(1, Book(1, "Emma", 1815))
    add_book(2, Book(2, "Mathilda", 1959))
    try:
        add_book(3, Book(9, "Beowulf", 1000))
    except KeyNotFound:
        print("no such author")  # no such author

    page = [each.value for each in books.query({"author": {"$in": [1, 2]}}, order_by="-year", limit=20)]
    names = {each.key: each.value.name for each in authors.get_many([book.author for book in page]) if each}
    print([(book.title, names[book.author]) for book in page])  # [('Mathilda', 'Shelley'), ('Emma', 'Austen')]
