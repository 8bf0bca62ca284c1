"""Decides whether a response offers to coalesce further lookups of its shape (`join_offer`, coalesced_lookups.py).

The response to a coalesced query is divided by value, so the plan must find and tell apart the matches of any values.
"""

from ringhold.core.language.filters.conditions import Compare, OneOf

from .pipeline_types import QueryContext, QuerySelection


def may_be_coalesced(selection: QuerySelection, context: QueryContext) -> bool:
    """Whether lookups like this one may be coalesced, judging by the plan that has served it.

    Usually yes, if it reads an index in all partitions. A Query also needs a user who may read all keys.
    """
    plan, definition = selection.plan, selection.plan.definition
    if definition is not None:  # four kinds of declared index are excluded
        if definition.unique:  # a unique value is looked up in its claim (P19)
            return False
        if definition.filter is not None:  # a partial index serves only some values
            return False
        if definition.fields[0].conversion is not None and _may_share_entries(selection):
            return False
        if 0 in definition.descending:  # clients compare the stored values of the first field with their own
            return False
    is_get_by_index = selection.criteria_prefix is None  # only a Query has criteria, and so their key prefix
    is_allowed = context.sees_all or is_get_by_index
    return is_allowed and bool(plan.spec.source.index) and not selection.has_tag


def _may_share_entries(selection: QuerySelection) -> bool:
    """Whether an index's *conversion* of strings may map two lookups to one value: "a" and "A", or "5" and "5.0"."""
    wanted = selection.plan.spec.test.filter
    is_get_by_index = selection.criteria_prefix is None
    if is_get_by_index or wanted is None or not isinstance(wanted.root, Compare | OneOf):
        return True
    operands = wanted.root.operands if isinstance(wanted.root, OneOf) else (wanted.root.operand,)
    return any(isinstance(each.value, str) for each in operands)
