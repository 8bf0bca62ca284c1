"""The error of collections that the client also handles, and so must know without loading them."""


class ModelMismatch(ValueError):
    """A name or a value does not fit a model.

    `field` is the dotted path of the field, or empty if no single one is wrong. `key` is the whole key if a stored
    record is wrong, and None if an argument is.
    """

    def __init__(self, message: str, field: str = "", key: bytes | None = None) -> None:
        super().__init__(message)
        self.field = field
        self.key = key
