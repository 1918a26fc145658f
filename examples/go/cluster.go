package main

import (
	"context"
	"crypto/rand"
	"fmt"
	mathrand "math/rand/v2"
	"os"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	_ "google.golang.org/grpc/health" // Without this import, the channel ignores healthCheckConfig.
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/status"
)

const (
	attemptTimeout = 5 * time.Second
	retryLimit     = 30 * time.Second
)

// connect returns a channel that balances calls over the unsealed nodes.
func connect(addresses, caFile string) (*grpc.ClientConn, error) {
	serviceConfig, err := os.ReadFile("service-config.json")
	if err != nil {
		return nil, err
	}
	tls, err := credentials.NewClientTLSFromFile(caFile, "")
	if err != nil {
		return nil, err
	}
	var state resolver.State
	for address := range strings.SplitSeq(strings.ReplaceAll(addresses, "https://", ""), ",") {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: address, ServerName: address})
	}
	nodes := manual.NewBuilderWithScheme("holdfast")
	nodes.InitialState(state)
	return grpc.NewClient("holdfast:///cluster",
		grpc.WithResolvers(nodes),
		grpc.WithTransportCredentials(tls),
		grpc.WithDefaultServiceConfig(string(serviceConfig)),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 20 * time.Second, Timeout: 5 * time.Second}))
}

// call retries a unary method. All attempts have the same request ID and token, so a write takes effect once.
func call[Request, Response any](
	token string, method func(context.Context, Request, ...grpc.CallOption) (Response, error), request Request,
) (Response, error) {
	id := make([]byte, 16)
	rand.Read(id)
	start := time.Now().Round(0) // The wall clock also counts the time for which the machine was suspended.
	var age time.Duration
	for {
		ctx, cancel := context.WithTimeout(context.Background(), attemptTimeout)
		ctx = metadata.AppendToOutgoingContext(ctx,
			"x-holdfast-token", token,
			"x-holdfast-request-id", fmt.Sprintf("%x-1", id),
			"x-holdfast-request-age-ms", fmt.Sprint(age.Milliseconds()))
		response, err := method(ctx, request)
		cancel()
		if !isRetryable(err) || time.Since(start) > retryLimit {
			return response, err
		}
		backOff()
		age = max(time.Millisecond, time.Since(start))
	}
}

func isRetryable(err error) bool {
	code := status.Code(err)
	return code == codes.Unavailable || code == codes.DeadlineExceeded || code == codes.ResourceExhausted
}

func backOff() {
	time.Sleep(100*time.Millisecond + mathrand.N(900*time.Millisecond))
}
