package synod

import (
	"bytes"
	"slices"
	"sync"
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

	// applyEntriesKey is the instruction of a FollowMachineResponse that has entries.
	applyEntriesKey = 3<<3 | bytesField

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

// pageBatch is a ReadStreamResponse with pages instead of Pages.
type pageBatch struct {
	synodpb.ReadStreamResponse
	pages []*page
}

func (b *pageBatch) decode(wire []byte) error {
	fields := fieldScanner{wire: wire}
	for start := 0; fields.next(); start = fields.end {
		var err error
		if fields.key == itemKey {
			next := &page{}
			b.pages, err = append(b.pages, next), next.decode(fields.bytes())
		} else {
			err = proto.UnmarshalOptions{Merge: true}.Unmarshal(wire[start:fields.end], &b.ReadStreamResponse)
		}
		if err != nil {
			return err
		}
	}
	return fields.err
}

// instruction is a FollowMachineResponse with entries instead of the Entries of its ApplyEntries.
type instruction struct {
	synodpb.FollowMachineResponse
	entries []Entry
}

func (i *instruction) decode(wire []byte) error {
	fields := fieldScanner{wire: wire}
	for start := 0; fields.next(); start = fields.end {
		var err error
		if fields.key == applyEntriesKey {
			apply := &synodpb.ApplyEntries{}
			i.Instruction = &synodpb.FollowMachineResponse_Entries{Entries: apply}
			err = decodeResponse(fields.bytes(), &i.entries, apply)
		} else {
			err = proto.UnmarshalOptions{Merge: true}.Unmarshal(wire[start:fields.end], &i.FollowMachineResponse)
		}
		if err != nil {
			return err
		}
	}
	return fields.err
}

// withEntryCodec is the option of a request whose response is one of the types above.
var withEntryCodec = grpc.ForceCodecV2(entryCodec{encoding.GetCodecV2(grpcproto.Name)})

type entryCodec struct{ encoding.CodecV2 }

// wireBuffers replaces the pool of gRPC, which clears 1 MiB for every message above 32 KiB.
var wireBuffers = sync.Pool{New: func() any { return new([]byte) }}

func (entryCodec) Unmarshal(data mem.BufferSlice, response any) error {
	wire := wireBuffers.Get().(*[]byte)
	defer wireBuffers.Put(wire)
	*wire = slices.Grow((*wire)[:0], data.Len())[:data.Len()]
	data.CopyTo(*wire)
	return response.(interface{ decode([]byte) error }).decode(*wire)
}

// fieldScanner iterates over the fields of a message. It keeps offsets, because storing a slice costs a write barrier.
type fieldScanner struct {
	wire []byte
	err  error
	// The current field and its end. The varint is its value, or the length of its bytes.
	key, varint uint64
	end         int
}

func (f *fieldScanner) bytes() []byte { return f.wire[f.end-int(f.varint) : f.end] }

func (f *fieldScanner) next() bool {
	rest := f.wire[f.end:]
	if len(rest) == 0 {
		return false
	}
	// Most fields are bytes, with a key and a length of one byte each.
	if len(rest) > 1 && uint64(rest[0]&0x87) == bytesField && rest[1] < 0x80 && int(rest[1]) <= len(rest)-2 {
		f.key, f.varint, f.end = uint64(rest[0]), uint64(rest[1]), f.end+2+int(rest[1])
		return true
	}
	key, size := protowire.ConsumeVarint(rest)
	if size > 0 {
		f.key, f.end, rest = key, f.end+size, rest[size:]
		switch number, kind := protowire.DecodeTag(key); kind {
		case protowire.VarintType:
			f.varint, size = protowire.ConsumeVarint(rest)
		case protowire.BytesType:
			rest, size = protowire.ConsumeBytes(rest)
			f.varint = uint64(len(rest))
		default:
			size = protowire.ConsumeFieldValue(number, kind, rest)
		}
	}
	if size < 0 {
		f.err = protowire.ParseError(size)
		return false
	}
	f.end += size
	return true
}

// decodeResponse copies all that it keeps, so an entry holds no memory of its page.
func decodeResponse(wire []byte, entries *[]Entry, others proto.Message) error {
	count, otherFields := 0, make([]byte, 0, 96)
	fields := fieldScanner{wire: wire}
	for start := 0; fields.next(); start = fields.end {
		if fields.key == itemKey {
			count++
		} else {
			otherFields = append(otherFields, wire[start:fields.end]...)
		}
	}
	if fields.err != nil {
		return fields.err
	}
	*entries = make([]Entry, count)
	var decoder entryDecoder
	for fields.end, count = 0, 0; fields.next(); {
		if fields.key != itemKey {
			continue
		}
		if entry := &(*entries)[count]; !decoder.decode(fields.bytes(), entry) {
			var generated synodpb.Entry
			if err := proto.Unmarshal(fields.bytes(), &generated); err != nil {
				return err
			}
			*entry = entryOf(&generated)
		}
		count++
	}
	return proto.Unmarshal(otherFields, others)
}

// entryDecoder remembers the last strings and the last time, which the next entry often repeats.
type entryDecoder struct {
	eventType, tag, grant string
	wireTime              []byte
	time                  time.Time
}

func intern(last *string, text []byte) string {
	if *last != string(text) {
		*last = string(text)
	}
	return *last
}

// decode returns false if the entry needs the generated code.
func (d *entryDecoder) decode(wire []byte, entry *Entry) bool {
	fields := fieldScanner{wire: wire}
	for fields.next() {
		switch fields.key {
		case indexKey:
			entry.Index = fields.varint
		case payloadKey:
			entry.Payload = bytes.Clone(fields.bytes())
		case timeKey:
			if value := fields.bytes(); d.wireTime == nil || !bytes.Equal(value, d.wireTime) {
				if !decodeTime(value, &d.time) {
					return false
				}
				d.wireTime = value
			}
			entry.Time = d.time
		case typeKey:
			entry.Type = intern(&d.eventType, fields.bytes())
		case tagKey:
			entry.Tags = append(entry.Tags, intern(&d.tag, fields.bytes()))
		case grantKey:
			entry.Grant = intern(&d.grant, fields.bytes())
		default:
			return false
		}
	}
	return fields.err == nil
}

func decodeTime(wire []byte, target *time.Time) bool {
	var seconds, nanos int64
	fields := fieldScanner{wire: wire}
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
