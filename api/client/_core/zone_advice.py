"""Completes the advice for a datetime without a zone, for applications that declare their indexes in a model."""

from ringhold.core.language.indexes.conversions import ZONE_REMEDY

MODEL_REMEDY = 'In a model, write Index(..., zone="UTC") instead, and call rebuild_indexes() of the collection'


def with_model_remedy(message: str) -> str:
    """Adds the remedy for a model if the message has that for a field definition, which `Index` does not accept."""
    needs_remedy = ZONE_REMEDY in message and MODEL_REMEDY not in message
    return f"{message}. {MODEL_REMEDY}" if needs_remedy else message
