package synod

import (
	"encoding/binary"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
)

// Appends are encoded without the generated code, whose messages cost an allocation for each part, and a pass for their size.
// The tests compare the result with that code, and fail when one of these messages gets another field.

// The numbers of the fields, by message.
const (
	// AppendStreamRequest
	groupIDField, groupTimeoutField, groupAppendsField = 1, 3, 5
	// AppendRequest
	appendSessionField, appendEntriesField, appendConditionsField = 5, 10, 13
	// SessionCall
	callSessionField, callSequenceField, callAcknowledgedField = 1, 2, 3
	// NewEntry
	entryPayloadField, entryHeadersField, entryTypeField, entryTagsField = 1, 2, 3, 4
	entryTombstoneField, entryDelayField, entryDueTimeField              = 5, 6, 7
	// Condition
	conditionFailIfField, conditionAfterField, conditionRetainedOnlyField = 1, 2, 3
	conditionVersionField, conditionPositionField                         = 6, 7
	// Query
	queryItemsField = 1
	// QueryItem
	itemTypesField, itemTagsField, itemCategoriesField = 1, 2, 3
	// An element of a map
	mapKeyField, mapValueField = 1, 2
	// Duration and Timestamp
	secondsField, nanosField = 1, 2
)

// fieldWriter encodes the fields of a message. Like the generated code it omits a zero value, except in the methods whose
// names begin with "explicit": those are for optional and repeated fields.
type fieldWriter struct{ wire []byte }

func (w *fieldWriter) key(number protowire.Number, kind protowire.Type) {
	w.wire = binary.AppendUvarint(w.wire, protowire.EncodeTag(number, kind))
}

func (w *fieldWriter) explicitVarint(number protowire.Number, value uint64) {
	w.key(number, protowire.VarintType)
	w.wire = binary.AppendUvarint(w.wire, value)
}

func (w *fieldWriter) varint(number protowire.Number, value uint64) {
	if value != 0 {
		w.explicitVarint(number, value)
	}
}

func (w *fieldWriter) explicitText(number protowire.Number, texts ...string) {
	for _, text := range texts {
		w.key(number, protowire.BytesType)
		w.wire = protowire.AppendString(w.wire, text)
	}
}

func (w *fieldWriter) text(number protowire.Number, text string) {
	if text != "" {
		w.explicitText(number, text)
	}
}

func (w *fieldWriter) bytes(number protowire.Number, value []byte) {
	if len(value) > 0 {
		w.key(number, protowire.BytesType)
		w.wire = protowire.AppendBytes(w.wire, value)
	}
}

// time writes a Duration or a Timestamp.
func (w *fieldWriter) time(number protowire.Number, seconds, nanos int64) {
	start := w.begin(number)
	w.varint(secondsField, uint64(seconds))
	w.varint(nanosField, uint64(nanos))
	w.end(start)
}

// begin starts a nested message, and returns the offset of its first field. It reserves one byte for the message's length.
func (w *fieldWriter) begin(number protowire.Number) (start int) {
	w.key(number, protowire.BytesType)
	w.wire = append(w.wire, 0)
	return len(w.wire)
}

// end writes the length of the nested message that began at start. It moves the message if the length needs more than one byte.
func (w *fieldWriter) end(start int) {
	var buffer [binary.MaxVarintLen64]byte
	length := binary.AppendUvarint(buffer[:0], uint64(len(w.wire)-start))
	w.wire[start-1] = length[0]
	if len(length) > 1 {
		w.wire = slices.Insert(w.wire, start, length[1:]...)
	}
}
