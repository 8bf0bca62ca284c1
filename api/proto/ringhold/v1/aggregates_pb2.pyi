from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Aggregation(_message.Message):
    __slots__ = ("group_by", "measures", "skip_invalid", "refuse_if")
    GROUP_BY_FIELD_NUMBER: _ClassVar[int]
    MEASURES_FIELD_NUMBER: _ClassVar[int]
    SKIP_INVALID_FIELD_NUMBER: _ClassVar[int]
    REFUSE_IF_FIELD_NUMBER: _ClassVar[int]
    group_by: _containers.RepeatedScalarFieldContainer[str]
    measures: _containers.RepeatedCompositeFieldContainer[Measure]
    skip_invalid: bool
    refuse_if: str
    def __init__(self, group_by: _Optional[_Iterable[str]] = ..., measures: _Optional[_Iterable[_Union[Measure, _Mapping]]] = ..., skip_invalid: bool = ..., refuse_if: _Optional[str] = ...) -> None: ...

class Measure(_message.Message):
    __slots__ = ("function", "field", "as_text")
    class Function(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        FUNCTION_UNSPECIFIED: _ClassVar[Measure.Function]
        FUNCTION_COUNT: _ClassVar[Measure.Function]
        FUNCTION_SUM: _ClassVar[Measure.Function]
        FUNCTION_MIN: _ClassVar[Measure.Function]
        FUNCTION_MAX: _ClassVar[Measure.Function]
    FUNCTION_UNSPECIFIED: Measure.Function
    FUNCTION_COUNT: Measure.Function
    FUNCTION_SUM: Measure.Function
    FUNCTION_MIN: Measure.Function
    FUNCTION_MAX: Measure.Function
    FUNCTION_FIELD_NUMBER: _ClassVar[int]
    FIELD_FIELD_NUMBER: _ClassVar[int]
    AS_TEXT_FIELD_NUMBER: _ClassVar[int]
    function: Measure.Function
    field: str
    as_text: bool
    def __init__(self, function: _Optional[_Union[Measure.Function, str]] = ..., field: _Optional[str] = ..., as_text: bool = ...) -> None: ...

class AggregatePart(_message.Message):
    __slots__ = ("groups", "skipped")
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_FIELD_NUMBER: _ClassVar[int]
    groups: _containers.RepeatedCompositeFieldContainer[AggregateGroup]
    skipped: int
    def __init__(self, groups: _Optional[_Iterable[_Union[AggregateGroup, _Mapping]]] = ..., skipped: _Optional[int] = ...) -> None: ...

class AggregateGroup(_message.Message):
    __slots__ = ("key", "count", "counts", "values", "rivals")
    class Rival(_message.Message):
        __slots__ = ("measure", "time")
        MEASURE_FIELD_NUMBER: _ClassVar[int]
        TIME_FIELD_NUMBER: _ClassVar[int]
        measure: int
        time: str
        def __init__(self, measure: _Optional[int] = ..., time: _Optional[str] = ...) -> None: ...
    KEY_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    COUNTS_FIELD_NUMBER: _ClassVar[int]
    VALUES_FIELD_NUMBER: _ClassVar[int]
    RIVALS_FIELD_NUMBER: _ClassVar[int]
    key: _containers.RepeatedScalarFieldContainer[str]
    count: int
    counts: _containers.RepeatedScalarFieldContainer[int]
    values: _containers.RepeatedScalarFieldContainer[str]
    rivals: _containers.RepeatedCompositeFieldContainer[AggregateGroup.Rival]
    def __init__(self, key: _Optional[_Iterable[str]] = ..., count: _Optional[int] = ..., counts: _Optional[_Iterable[int]] = ..., values: _Optional[_Iterable[str]] = ..., rivals: _Optional[_Iterable[_Union[AggregateGroup.Rival, _Mapping]]] = ...) -> None: ...
