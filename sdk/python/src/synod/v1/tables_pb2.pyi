import datetime

from google.protobuf import timestamp_pb2 as _timestamp_pb2
from synod.v1 import log_pb2 as _log_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Row(_message.Message):
    __slots__ = ("key", "value", "version", "time", "deleted")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    TIME_FIELD_NUMBER: _ClassVar[int]
    DELETED_FIELD_NUMBER: _ClassVar[int]
    key: str
    value: bytes
    version: int
    time: _timestamp_pb2.Timestamp
    deleted: bool
    def __init__(self, key: _Optional[str] = ..., value: _Optional[bytes] = ..., version: _Optional[int] = ..., time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., deleted: _Optional[bool] = ...) -> None: ...

class GetRowsRequest(_message.Message):
    __slots__ = ("table", "keys", "consistency")
    TABLE_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    table: str
    keys: _containers.RepeatedScalarFieldContainer[str]
    consistency: _log_pb2.Consistency
    def __init__(self, table: _Optional[str] = ..., keys: _Optional[_Iterable[str]] = ..., consistency: _Optional[_Union[_log_pb2.Consistency, _Mapping]] = ...) -> None: ...

class GetRowsResponse(_message.Message):
    __slots__ = ("rows", "through")
    ROWS_FIELD_NUMBER: _ClassVar[int]
    THROUGH_FIELD_NUMBER: _ClassVar[int]
    rows: _containers.RepeatedCompositeFieldContainer[Row]
    through: int
    def __init__(self, rows: _Optional[_Iterable[_Union[Row, _Mapping]]] = ..., through: _Optional[int] = ...) -> None: ...

class ListRowsRequest(_message.Message):
    __slots__ = ("table", "prefix", "after", "limit", "consistency", "position")
    TABLE_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    table: str
    prefix: str
    after: str
    limit: int
    consistency: _log_pb2.Consistency
    position: str
    def __init__(self, table: _Optional[str] = ..., prefix: _Optional[str] = ..., after: _Optional[str] = ..., limit: _Optional[int] = ..., consistency: _Optional[_Union[_log_pb2.Consistency, _Mapping]] = ..., position: _Optional[str] = ...) -> None: ...

class ListRowsResponse(_message.Message):
    __slots__ = ("rows", "next", "through", "position")
    ROWS_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    THROUGH_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    rows: _containers.RepeatedCompositeFieldContainer[Row]
    next: str
    through: int
    position: str
    def __init__(self, rows: _Optional[_Iterable[_Union[Row, _Mapping]]] = ..., next: _Optional[str] = ..., through: _Optional[int] = ..., position: _Optional[str] = ...) -> None: ...

class WatchTableRequest(_message.Message):
    __slots__ = ("table", "prefix", "after", "position")
    TABLE_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    table: str
    prefix: str
    after: int
    position: str
    def __init__(self, table: _Optional[str] = ..., prefix: _Optional[str] = ..., after: _Optional[int] = ..., position: _Optional[str] = ...) -> None: ...

class WatchTableResponse(_message.Message):
    __slots__ = ("rows", "through", "position")
    ROWS_FIELD_NUMBER: _ClassVar[int]
    THROUGH_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    rows: _containers.RepeatedCompositeFieldContainer[Row]
    through: int
    position: str
    def __init__(self, rows: _Optional[_Iterable[_Union[Row, _Mapping]]] = ..., through: _Optional[int] = ..., position: _Optional[str] = ...) -> None: ...
