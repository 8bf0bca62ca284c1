// A client on grpc-go, for test_other_clients.py. Prints the result of each check on a line.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

const service = "/test.Conformance/"

type bytesCodec struct{}

func (bytesCodec) Marshal(message any) ([]byte, error) { return *message.(*[]byte), nil }
func (bytesCodec) Unmarshal(data []byte, message any) error {
	*message.(*[]byte) = append([]byte{}, data...)
	return nil
}
func (bytesCodec) Name() string { return "proto" }

func main() {
	connection, err := grpc.NewClient("passthrough:///"+os.Args[1],
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.ForceCodec(bytesCodec{})))
	if err != nil {
		panic(err)
	}
	defer connection.Close()
	call := func(ctx context.Context, method string, request []byte, options ...grpc.CallOption) ([]byte, error) {
		response := []byte{}
		err := connection.Invoke(ctx, service+method, &request, &response, options...)
		return response, err
	}
	background := context.Background()

	response, err := call(background, "Echo", []byte("hello"))
	fmt.Println("echo:", string(response), status.Code(err))
	response, err = call(background, "Echo", make([]byte, 3_000_000))
	fmt.Println("large:", len(response), status.Code(err))
	response, err = call(background, "Echo", make([]byte, 1_000_000), grpc.UseCompressor(gzip.Name))
	fmt.Println("compressed:", len(response), status.Code(err))

	var initial, trailing metadata.MD
	withText := metadata.AppendToOutgoingContext(background, "x-text", "sent")
	response, err = call(withText, "Metadata", nil, grpc.Header(&initial), grpc.Trailer(&trailing))
	fmt.Println("metadata:", string(response), initial["x-initial"], trailing["x-trailing"], status.Code(err))

	_, err = call(background, "Refuse", nil)
	fmt.Println("status:", status.Convert(err).Message(), status.Code(err))
	_, err = call(background, "Absent", nil)
	fmt.Println("unknown method:", status.Code(err))
	soon, cancel := context.WithTimeout(background, 300*time.Millisecond)
	_, err = call(soon, "Wait", nil)
	cancel()
	fmt.Println("deadline:", status.Code(err))

	description := &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}
	stream, err := connection.NewStream(background, description, service+"EchoAll")
	if err != nil {
		panic(err)
	}
	go func() {
		for number := range 100 {
			message := []byte(fmt.Sprint(number))
			stream.SendMsg(&message)
		}
		stream.CloseSend()
	}()
	received := 0
	for {
		message := []byte{}
		if err = stream.RecvMsg(&message); err != nil {
			break
		}
		received++
	}
	fmt.Println("stream:", received, err == io.EOF)
}
