package main

import (
	"bytes"
	"context"
	"errors"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
)

// rawCodec passes messages that are encoded already, so that this program needs no generated code.
type rawCodec struct{}

func (rawCodec) Name() string { return "proto" }

func (rawCodec) Marshal(message any) (mem.BufferSlice, error) {
	return mem.BufferSlice{mem.SliceBuffer(*message.(*[]byte))}, nil
}

func (rawCodec) Unmarshal(data mem.BufferSlice, message any) error {
	*message.(*[]byte) = data.Materialize()
	return nil
}

var _ encoding.CodecV2 = rawCodec{}

// synod appends with a unary call on a member's socket.
func synod(socket string) (call, error) {
	connection, err := grpc.NewClient("unix:"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return nil, err
	}
	if *work != "append" {
		return nil, errors.New("only appends are measured in this way")
	}
	// NewEntry.payload
	entry := protowire.AppendBytes(protowire.AppendTag(nil, 1, protowire.BytesType), bytes.Repeat([]byte("x"), *size))
	return func(ctx context.Context) error {
		// AppendRequest.entries
		var request, response []byte
		for range *batch {
			request = protowire.AppendTag(request, 1, protowire.BytesType)
			request = protowire.AppendBytes(request, entry)
		}
		err := connection.Invoke(ctx, "/synod.v1.Log/Append", &request, &response, grpc.ForceCodecV2(rawCodec{}))
		if err == nil && len(response) == 0 {
			err = errors.New("the response has no index")
		}
		return err
	}, nil
}
