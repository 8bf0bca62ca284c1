// Package channel connects to all nodes of a cluster. See docs/guide/other-languages.md.
package channel

import (
	"context"
	"os"
	"strings"
	"time"
	"uuid"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	_ "google.golang.org/grpc/health" // Without this import, gRPC ignores healthCheckConfig.
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
)

// Open returns a channel that gives each call a request ID, and retries writes as well as reads. It takes a DNS name
// with a port, or a list of addresses separated by commas. It reads the service config relative to the working
// directory.
func Open(endpoints string) (*grpc.ClientConn, error) {
	serviceConfig, err := os.ReadFile("../service-config-with-ids.json")
	if err != nil {
		return nil, err
	}
	return Dial(endpoints,
		grpc.WithChainUnaryInterceptor(addRequestID),
		grpc.WithDefaultServiceConfig(string(serviceConfig)),
		grpc.WithDisableServiceConfig(), // Otherwise, a config from DNS would replace this one.
		grpc.WithMaxCallAttempts(15),
		// gRPC retries only what fits in this buffer. The largest request has 4 MiB, plus its framing.
		grpc.WithDefaultCallOptions(grpc.MaxRetryRPCBufferSize(5<<20)),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 3 * time.Second}),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithNoProxy(),
	)
}

func addRequestID(ctx context.Context, method string, request, response any,
	nodes *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	if headers, _ := metadata.FromOutgoingContext(ctx); len(headers.Get("ringhold-request-id")) == 0 {
		ctx = metadata.AppendToOutgoingContext(ctx, "ringhold-request-id", uuid.New().String())
	}
	return invoke(ctx, method, request, response, nodes, options...)
}

// Dial is grpc.NewClient for the endpoints that Open takes.
func Dial(endpoints string, options ...grpc.DialOption) (*grpc.ClientConn, error) {
	if !strings.Contains(endpoints, ",") {
		return grpc.NewClient("dns:///"+endpoints, options...)
	}
	return grpc.NewClient("list:///ringhold", append(options, grpc.WithResolvers(listResolver(endpoints)))...)
}

func listResolver(endpoints string) resolver.Builder {
	var state resolver.State
	for endpoint := range strings.SplitSeq(endpoints, ",") {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: endpoint})
	}
	builder := manual.NewBuilderWithScheme("list")
	builder.InitialState(state)
	return builder
}
