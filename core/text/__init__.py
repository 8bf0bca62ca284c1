"""Parses what people type, such as durations and addresses, and words the messages that several interfaces show."""
