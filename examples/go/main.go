// Counts a visit exactly once, and lists the users of a city. See docs/guide/other-languages.md.
package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	mathrand "math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	pb "example/gen/ringhold/v1"
)

const (
	callTimeout    = 10 * time.Second
	attemptTimeout = 3 * time.Second
	pauseMax       = 500 * time.Millisecond
)

// The refusals of an Increment that come from the log of the partition, and so hold for all of its attempts.
var loggedReasons = []string{
	"CONDITION_NOT_MET", "NOT_A_NUMBER", "NUMBER_OUT_OF_RANGE", "RECORD_NOT_INDEXABLE",
	"REQUEST_ID_REUSED", "REQUEST_ABORTED",
}

// A cluster sends each call to one node, and to the next if that fails. It is for one goroutine.
type cluster struct {
	nodes   []pb.KVClient
	current int
	token   string
}

func transportCredentials(caFile string) (credentials.TransportCredentials, error) {
	if caFile == "" {
		return insecure.NewCredentials(), nil
	}
	return credentials.NewClientTLSFromFile(caFile, "")
}

func connect(endpoints []string, caFile, token string) (*cluster, error) {
	transport, err := transportCredentials(caFile)
	if err != nil {
		return nil, err
	}
	c := &cluster{token: token}
	for _, endpoint := range endpoints {
		connection, err := grpc.NewClient(endpoint, grpc.WithTransportCredentials(transport), grpc.WithNoProxy())
		if err != nil {
			return nil, err
		}
		c.nodes = append(c.nodes, pb.NewKVClient(connection))
	}
	return c, nil
}

// errorInfo returns the reason and the details of an error. It is nil if the error comes from gRPC or a proxy.
func errorInfo(err error) *errdetails.ErrorInfo {
	for _, detail := range status.Convert(err).Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok && info.Domain == "ringhold" {
			return info
		}
	}
	return nil
}

func isTransient(err error) bool {
	switch status.Code(err) {
	case codes.Unavailable, codes.ResourceExhausted, codes.DeadlineExceeded, codes.Unknown, codes.Internal, codes.Canceled:
		return true
	}
	return false
}

// leavesDoubt reports whether a failed attempt may have been applied. Only a node can say that it was not.
func leavesDoubt(err error) bool {
	info := errorInfo(err)
	return info == nil || info.Reason == "IN_DOUBT" || info.Reason == "UNKNOWN"
}

// retry makes attempts until one succeeds or is refused, or the time is over. It returns the result of the last.
func (c *cluster) retry[Response any](attempt func(context.Context, pb.KVClient) (Response, error)) (Response, error) {
	call, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	if c.token != "" {
		call = metadata.AppendToOutgoingContext(call, "authorization", "Bearer "+c.token)
	}
	for pause := 20 * time.Millisecond; ; pause = min(2*pause, pauseMax) {
		ctx, cancel := context.WithTimeout(call, attemptTimeout)
		response, err := attempt(ctx, c.nodes[c.current])
		cancel()
		if !isTransient(err) {
			return response, err
		}
		c.current = (c.current + 1) % len(c.nodes)
		askedMs, _ := strconv.Atoi(errorInfo(err).GetMetadata()["retry_after_ms"]) // 0 if there is none
		select {
		case <-call.Done():
			return response, err
		case <-time.After(max(pause/2+mathrand.N(pause/2), time.Duration(askedMs)*time.Millisecond)):
		}
	}
}

// anchor returns the log time of the key's partition, which a Get reports whether or not there is a record.
func (c *cluster) anchor(key []byte) (logTimeMs uint64, err error) {
	response, err := c.retry(func(ctx context.Context, node pb.KVClient) (*pb.GetResponse, error) {
		return node.Get(ctx, &pb.GetRequest{Key: key})
	})
	if info := errorInfo(err); info.GetReason() == "KEY_NOT_FOUND" {
		return strconv.ParseUint(info.Metadata["log_time_ms"], 10, 64)
	}
	return response.GetHeader().GetLogTimeMs(), err
}

// An inDoubt is a write that may or may not have been applied. Repeat this request, or call Resolve.
type inDoubt struct {
	request *pb.IncrementRequest
	cause   error
}

func (e *inDoubt) Error() string {
	return fmt.Sprintf("unknown outcome of request %x with anchor %d: %v", e.request.RequestId, e.request.Anchor, e.cause)
}

// increment adds 1 at most once. After any error but an inDoubt, nothing was added.
func (c *cluster) increment(key []byte) (number int64, err error) {
	anchor, err := c.anchor(key)
	if err != nil {
		return 0, err
	}
	request := &pb.IncrementRequest{Key: key, Delta: 1, RequestId: []byte(rand.Text()), Anchor: anchor}
	mayBeApplied := false
	response, err := c.retry(func(ctx context.Context, node pb.KVClient) (*pb.IncrementResponse, error) {
		response, err := node.Increment(ctx, request) // every attempt has the same id and anchor
		mayBeApplied = mayBeApplied || leavesDoubt(err)
		return response, err
	})
	if err != nil && mayBeApplied && !slices.Contains(loggedReasons, errorInfo(err).GetReason()) {
		return 0, &inDoubt{request, err}
	}
	return response.GetNumber(), err
}

// find returns all matches of a text in an index. Only an empty token ends the pages: a page may be short or empty.
func (c *cluster) find(index, text string) (matches []*pb.Match, err error) {
	equals := &pb.GetByIndexRequest_Equals{Equals: []byte(text)}
	request := &pb.GetByIndexRequest{Index: index, Match: equals, WithRecords: true}
	for {
		page, err := c.retry(func(ctx context.Context, node pb.KVClient) (*pb.GetByIndexResponse, error) {
			return node.GetByIndex(ctx, request)
		})
		if err != nil {
			return nil, err
		}
		matches = append(matches, page.Matches...)
		if len(page.NextPageToken) == 0 {
			return matches, nil
		}
		request.PageToken = page.NextPageToken
	}
}

func run(arguments []string) error {
	if len(arguments) != 1 {
		return errors.New("name a city")
	}
	endpoints := cmp.Or(os.Getenv("RINGHOLD_ENDPOINTS"), "127.0.0.1:50051,127.0.0.1:50053,127.0.0.1:50055")
	city := arguments[0]
	c, err := connect(strings.Split(endpoints, ","), os.Getenv("RINGHOLD_TLS_CA_FILE"), os.Getenv("RINGHOLD_TOKEN"))
	if err != nil {
		return err
	}
	visits, err := c.increment([]byte("visits/" + city))
	if err != nil {
		return err
	}
	fmt.Println("visit", visits)
	matches, err := c.find("by_city", city)
	for _, match := range matches {
		fmt.Printf("%s %s\n", match.Key, match.Record.Value)
	}
	return err
}

func main() {
	log.SetFlags(0)
	if err := run(os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}
