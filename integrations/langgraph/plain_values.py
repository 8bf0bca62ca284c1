"""Lets msgspec encode subclasses of text and numbers, such as LangChain's `message.text` and NumPy's float64."""


def plain_value(value: object) -> str | int | float:
    """The `enc_hook` for msgspec. It bypasses the methods of the subclass, whose `__str__` may return other text."""
    if isinstance(value, str):
        return str.__str__(value)
    if isinstance(value, int):
        return int.__int__(value)
    if isinstance(value, float):
        return float.__float__(value)
    raise TypeError(f"an object of the type {type(value).__name__} can't be stored")
