package synod

import (
	"reflect"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"synod.dev/sdk/go/synodpb"
)

func TestEveryPrefixOfAPageDecodesAsWithTheGeneratedCode(t *testing.T) {
	at := &timestamppb.Timestamp{Seconds: 1_800_000_000, Nanos: 7}
	newer := &synodpb.Entry{Index: 9}
	newer.ProtoReflect().SetUnknown([]byte{15<<3 | 5, 1, 2, 3, 4})
	whole, err := proto.Marshal(&synodpb.ReadResponse{Next: 10, LastIndex: 1 << 40, Entries: []*synodpb.Entry{
		{Index: 1, Payload: []byte("one"), Time: at, Type: "t", Tags: []string{"a", "b"}, Grant: "g"},
		{Index: 2, Time: &timestamppb.Timestamp{}, Type: "u", Tags: []string{"b"}},
		{},
		{Index: 4, Payload: []byte("four"), Headers: map[string]string{"h": "v"}},
		{Index: 5, Tags: []string{"a"}, Tombstone: synodpb.Tombstone_TOMBSTONE_ERASE},
		{Index: 6, Redacted: true},
		{Index: 6, Type: "synod.cancel", System: true},
		{Index: 7, DueTime: at},
		newer,
	}})
	if err != nil {
		t.Fatal(err)
	}
	for size := range len(whole) + 1 {
		var got page
		var want synodpb.ReadResponse
		wire := append([]byte{}, whole[:size]...)
		gotErr, wantErr := got.decode(wire), proto.Unmarshal(wire, &want)
		// gRPC uses the buffer again.
		clear(wire)
		entries := []Entry{}
		for _, entry := range want.Entries {
			entries = append(entries, entryOf(entry))
		}
		want.Entries = nil
		isEqual := reflect.DeepEqual(got.entries, entries) && proto.Equal(&got.ReadResponse, &want)
		if (gotErr == nil) != (wantErr == nil) || wantErr == nil && !isEqual {
			t.Fatalf("%d bytes: got %v, %v; want %v, %v", size, got.entries, gotErr, entries, wantErr)
		}
	}
}
