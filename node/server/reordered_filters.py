"""Lets a page token continue with a filter that lists the same conditions in another order.

The handlers bind their tokens to the text of the filter. So they get each page's filter in the order of the first,
which the token's envelope has, and with its lists of values sorted. See filters/arrangements.py.

A gateway of 0.12.0 knows neither, so below TOKEN_ENVELOPES_LEVEL a query begins with its filter as written.
"""

from collections.abc import Awaitable, Callable
from copy import copy
from typing import Any

from ringhold.core.language.filters.arrangements import VALUE_LISTS, Conditions, json_text, with_sorted_values
from ringhold.core.language.filters.parsing import FILTER_BYTES_MAX, parse_filter, parse_json
from ringhold.core.wire.filtered import selection_in
from ringhold.core.wire.page_token import TokenOfOtherQuery
from ringhold.core.wire.token_envelopes import MARK, Envelope, envelope_in
from ringhold.ring.feature_levels import TOKEN_ENVELOPES_LEVEL

from .access.token_cipher import TOKEN_FIELDS

type Handler = Callable[..., Awaitable[Any]]


def in_any_order(handler: Handler, feature_level: Callable[[], int]) -> Handler:
    """Wrap the handler of a method that has a filter and answers in pages."""

    def handle(request: Any, *further: object) -> Awaitable[Any]:
        text = selection_in(request).filter
        is_of_own_client = getattr(request, "stored_format", 0)  # it makes its own envelopes, also for merged pages
        has_order = any(each in text for each in VALUE_LISTS) if is_of_own_client else "[" in text
        if (has_order or request.page_token.startswith(MARK)) and len(text) <= FILTER_BYTES_MAX:
            return reordered(request, parse_json(text or "{}"), further, makes_envelopes=not is_of_own_client)
        return handler(request, *further)

    async def reordered(request: Any, written: Any, further: tuple[object, ...], *, makes_envelopes: bool) -> Any:
        is_enabled = feature_level() >= TOKEN_ENVELOPES_LEVEL
        envelope = envelope_in(request.page_token) or Envelope(request.page_token)
        if envelope.arrangement is not None:
            parse_filter(json_text(written))  # only its limits keep the cost of an arrangement low
            written = Conditions(written).arranged(envelope.arrangement)
        in_order = with_sorted_values(written) if is_enabled or envelope.token else written
        try:
            response = await handler(_changed(request, in_order, envelope.token), *further)
        except TokenOfOtherQuery:
            if json_text(in_order) == json_text(written):
                raise
            response = await handler(_changed(request, written, envelope.token), *further)  # begun as written
        names = [name for name in TOKEN_FIELDS if getattr(response, name, b"")]
        if names and is_enabled and makes_envelopes:
            arrangement = Conditions(written).arrangement
            for name in names:
                setattr(response, name, Envelope(getattr(response, name), arrangement).encode())
        return response

    return handle


def _changed(request: Any, written: Any, token: bytes) -> Any:
    changed = copy(request)  # REST sends its request again for the next page
    changed.page_token = token
    if (holder := selection_in(changed)).filter:
        holder.filter = json_text(written)
    return changed
