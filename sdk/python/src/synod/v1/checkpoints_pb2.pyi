from synod.v1 import log_pb2 as _log_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Checkpoint(_message.Message):
    __slots__ = ("index", "length", "digest")
    INDEX_FIELD_NUMBER: _ClassVar[int]
    LENGTH_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    index: int
    length: int
    digest: bytes
    def __init__(self, index: _Optional[int] = ..., length: _Optional[int] = ..., digest: _Optional[bytes] = ...) -> None: ...

class SaveCheckpointRequest(_message.Message):
    __slots__ = ("begin", "chunk", "finish")
    BEGIN_FIELD_NUMBER: _ClassVar[int]
    CHUNK_FIELD_NUMBER: _ClassVar[int]
    FINISH_FIELD_NUMBER: _ClassVar[int]
    begin: SaveBegin
    chunk: bytes
    finish: SaveFinish
    def __init__(self, begin: _Optional[_Union[SaveBegin, _Mapping]] = ..., chunk: _Optional[bytes] = ..., finish: _Optional[_Union[SaveFinish, _Mapping]] = ...) -> None: ...

class SaveBegin(_message.Message):
    __slots__ = ("index", "length", "digest", "offset", "name", "ticket", "fingerprint")
    INDEX_FIELD_NUMBER: _ClassVar[int]
    LENGTH_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    TICKET_FIELD_NUMBER: _ClassVar[int]
    FINGERPRINT_FIELD_NUMBER: _ClassVar[int]
    index: int
    length: int
    digest: bytes
    offset: int
    name: str
    ticket: bytes
    fingerprint: bytes
    def __init__(self, index: _Optional[int] = ..., length: _Optional[int] = ..., digest: _Optional[bytes] = ..., offset: _Optional[int] = ..., name: _Optional[str] = ..., ticket: _Optional[bytes] = ..., fingerprint: _Optional[bytes] = ...) -> None: ...

class SaveFinish(_message.Message):
    __slots__ = ("length", "digest")
    LENGTH_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    length: int
    digest: bytes
    def __init__(self, length: _Optional[int] = ..., digest: _Optional[bytes] = ...) -> None: ...

class SaveCheckpointResponse(_message.Message):
    __slots__ = ("checkpoint",)
    CHECKPOINT_FIELD_NUMBER: _ClassVar[int]
    checkpoint: Checkpoint
    def __init__(self, checkpoint: _Optional[_Union[Checkpoint, _Mapping]] = ...) -> None: ...

class GetUploadRequest(_message.Message):
    __slots__ = ("checkpoint",)
    CHECKPOINT_FIELD_NUMBER: _ClassVar[int]
    checkpoint: Checkpoint
    def __init__(self, checkpoint: _Optional[_Union[Checkpoint, _Mapping]] = ...) -> None: ...

class GetUploadResponse(_message.Message):
    __slots__ = ("bytes",)
    BYTES_FIELD_NUMBER: _ClassVar[int]
    bytes: int
    def __init__(self, bytes: _Optional[int] = ...) -> None: ...

class FetchCheckpointRequest(_message.Message):
    __slots__ = ("index", "digest", "offset", "consistency", "name")
    INDEX_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    index: int
    digest: bytes
    offset: int
    consistency: _log_pb2.Consistency
    name: str
    def __init__(self, index: _Optional[int] = ..., digest: _Optional[bytes] = ..., offset: _Optional[int] = ..., consistency: _Optional[_Union[_log_pb2.Consistency, _Mapping]] = ..., name: _Optional[str] = ...) -> None: ...

class FetchCheckpointResponse(_message.Message):
    __slots__ = ("checkpoint", "chunk")
    CHECKPOINT_FIELD_NUMBER: _ClassVar[int]
    CHUNK_FIELD_NUMBER: _ClassVar[int]
    checkpoint: Checkpoint
    chunk: bytes
    def __init__(self, checkpoint: _Optional[_Union[Checkpoint, _Mapping]] = ..., chunk: _Optional[bytes] = ...) -> None: ...

class ListCheckpointsRequest(_message.Message):
    __slots__ = ("consistency", "name", "all")
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    ALL_FIELD_NUMBER: _ClassVar[int]
    consistency: _log_pb2.Consistency
    name: str
    all: bool
    def __init__(self, consistency: _Optional[_Union[_log_pb2.Consistency, _Mapping]] = ..., name: _Optional[str] = ..., all: _Optional[bool] = ...) -> None: ...

class ListedCheckpoint(_message.Message):
    __slots__ = ("checkpoint", "here", "name", "valid_through")
    CHECKPOINT_FIELD_NUMBER: _ClassVar[int]
    HERE_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    VALID_THROUGH_FIELD_NUMBER: _ClassVar[int]
    checkpoint: Checkpoint
    here: bool
    name: str
    valid_through: int
    def __init__(self, checkpoint: _Optional[_Union[Checkpoint, _Mapping]] = ..., here: _Optional[bool] = ..., name: _Optional[str] = ..., valid_through: _Optional[int] = ...) -> None: ...

class ListCheckpointsResponse(_message.Message):
    __slots__ = ("checkpoints",)
    CHECKPOINTS_FIELD_NUMBER: _ClassVar[int]
    checkpoints: _containers.RepeatedCompositeFieldContainer[ListedCheckpoint]
    def __init__(self, checkpoints: _Optional[_Iterable[_Union[ListedCheckpoint, _Mapping]]] = ...) -> None: ...

class DeleteCheckpointsRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class DeleteCheckpointsResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...
