package synod

import (
	"bytes"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	grpcproto "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"synod.dev/sdk/go/synodpb"
)

// Responses with entries are decoded straight into Entry, because the allocations of the generated code are most of what
// a reader costs. That code still decodes all else, including every entry with a field that is not listed here.

// The keys of fields on the wire: a number and a type.
const (
	varintField, bytesField = uint64(protowire.VarintType), uint64(protowire.BytesType)

	// itemKey is the repeated field of each response.
	itemKey = 1<<3 | bytesField

	indexKey   = 1<<3 | varintField
	payloadKey = 2<<3 | bytesField
	timeKey    = 3<<3 | bytesField
	typeKey    = 5<<3 | bytesField
	tagKey     = 6<<3 | bytesField
	grantKey   = 7<<3 | bytesField

	secondsKey = 1<<3 | varintField
	nanosKey   = 2<<3 | varintField
)

// page is a ReadResponse with entries instead of Entries.
type page struct {
	synodpb.ReadResponse
	entries []Entry
}

func (p *page) decode(wire []byte) error { return decodeResponse(wire, &p.entries, &p.ReadResponse) }

// subscribePage is a SubscribeResponse with entries instead of Entries.
type subscribePage struct {
	synodpb.SubscribeResponse
	entries []Entry
}

func (p *subscribePage) decode(wire []byte) error {
	return decodeResponse(wire, &p.entries, &p.SubscribeResponse)
}

// pageBatch is a ReadBatchResponse.
type pageBatch []*page

func (b *pageBatch) decode(wire []byte) error {
	fields := fieldScanner{rest: wire}
	for fields.next() {
		if fields.key == itemKey {
			next := &page{}
			if err := next.decode(fields.bytes); err != nil {
				return err
			}
			*b = append(*b, next)
		}
	}
	return fields.err
}

// withEntryCodec is the option of a request whose response is one of the types above.
var withEntryCodec = grpc.ForceCodecV2(entryCodec{encoding.GetCodecV2(grpcproto.Name)})

type entryCodec struct{ encoding.CodecV2 }

func (entryCodec) Unmarshal(data mem.BufferSlice, response any) error {
	buffer := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer buffer.Free()
	return response.(interface{ decode([]byte) error }).decode(buffer.ReadOnlyData())
}

// fieldScanner iterates over the fields of a message.
type fieldScanner struct {
	rest []byte
	err  error
	// The current field. Its type says which value is set.
	key, varint uint64
	bytes       []byte
}

func (f *fieldScanner) next() bool {
	if len(f.rest) == 0 {
		return false
	}
	key, size := protowire.ConsumeVarint(f.rest)
	if size > 0 {
		f.key, f.rest = key, f.rest[size:]
		switch number, kind := protowire.DecodeTag(key); kind {
		case protowire.VarintType:
			f.varint, size = protowire.ConsumeVarint(f.rest)
		case protowire.BytesType:
			f.bytes, size = protowire.ConsumeBytes(f.rest)
		default:
			size = protowire.ConsumeFieldValue(number, kind, f.rest)
		}
	}
	if size < 0 {
		f.err = protowire.ParseError(size)
		return false
	}
	f.rest = f.rest[size:]
	return true
}

// decodeResponse copies all that it keeps, so an entry holds no memory of its page.
func decodeResponse(wire []byte, entries *[]Entry, others proto.Message) error {
	count, otherFields := 0, make([]byte, 0, 32)
	fields := fieldScanner{rest: wire}
	for field := wire; fields.next(); field = fields.rest {
		if fields.key == itemKey {
			count++
		} else {
			otherFields = append(otherFields, field[:len(field)-len(fields.rest)]...)
		}
	}
	if fields.err != nil {
		return fields.err
	}
	*entries = make([]Entry, count)
	var decoder entryDecoder
	for fields.rest, count = wire, 0; fields.next(); {
		if fields.key != itemKey {
			continue
		}
		if entry := &(*entries)[count]; !decoder.decode(fields.bytes, entry) {
			var generated synodpb.Entry
			if err := proto.Unmarshal(fields.bytes, &generated); err != nil {
				return err
			}
			*entry = entryOf(&generated)
		}
		count++
	}
	return proto.Unmarshal(otherFields, others)
}

// entryDecoder remembers the last strings, which the next entry often repeats.
type entryDecoder struct{ eventType, tag, grant string }

func intern(last *string, text []byte) string {
	if *last != string(text) {
		*last = string(text)
	}
	return *last
}

// decode returns false if the entry needs the generated code.
func (d *entryDecoder) decode(wire []byte, entry *Entry) bool {
	fields := fieldScanner{rest: wire}
	for fields.next() {
		switch fields.key {
		case indexKey:
			entry.Index = fields.varint
		case payloadKey:
			entry.Payload = bytes.Clone(fields.bytes)
		case timeKey:
			if !decodeTime(fields.bytes, &entry.Time) {
				return false
			}
		case typeKey:
			entry.Type = intern(&d.eventType, fields.bytes)
		case tagKey:
			entry.Tags = append(entry.Tags, intern(&d.tag, fields.bytes))
		case grantKey:
			entry.Grant = intern(&d.grant, fields.bytes)
		default:
			return false
		}
	}
	return fields.err == nil
}

func decodeTime(wire []byte, target *time.Time) bool {
	var seconds, nanos int64
	fields := fieldScanner{rest: wire}
	for fields.next() {
		switch fields.key {
		case secondsKey:
			seconds = int64(fields.varint)
		case nanosKey:
			nanos = int64(fields.varint)
		}
	}
	*target = time.Unix(seconds, nanos).UTC()
	return fields.err == nil
}
