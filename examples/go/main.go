// Writes each line of standard input to a secret, reads it back, and watches the secret.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/metadata"

	pb "holdfast.example/client/gen/holdfastv1"
)

// watchTimeout limits how long a watch can stay on a node that has lost contact with the cluster.
const watchTimeout = 30 * time.Second

type auth struct {
	Token string `json:"client_token"`
	TTL   int    `json:"lease_duration"`
}

type example struct {
	kv      pb.KvServiceClient
	logical pb.LogicalServiceClient
	path    string
	auth    atomic.Pointer[auth]
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: example PATH")
	}
	channel, err := connect(requireEnv("HOLDFAST_ADDR"), requireEnv("HOLDFAST_CACERT"))
	check(err)
	e := &example{kv: pb.NewKvServiceClient(channel), logical: pb.NewLogicalServiceClient(channel), path: os.Args[1]}
	e.logIn()
	go e.renewToken()
	go e.watch()
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		fmt.Println("wrote version", e.write(lines.Text()))
		fmt.Println("read version", e.read())
	}
	check(lines.Err())
}

func (e *example) token() string {
	return e.auth.Load().Token
}

func (e *example) requestAuth(token, path string, parameters map[string]string) *auth {
	data, err := json.Marshal(parameters)
	check(err)
	request := &pb.ExecuteRequest{Operation: pb.Operation_OPERATION_WRITE, Path: path, Data: data}
	response, err := call(token, e.logical.Execute, request)
	check(err)
	var result auth
	check(json.Unmarshal(response.Auth, &result))
	return &result
}

func (e *example) logIn() {
	credentials := map[string]string{"role_id": requireEnv("ROLE_ID"), "secret_id": requireEnv("SECRET_ID")}
	e.auth.Store(e.requestAuth("", "auth/approle/login", credentials))
	fmt.Println("logged in")
}

func (e *example) renewToken() {
	for {
		ttl := e.auth.Load().TTL
		time.Sleep(time.Duration(ttl) * time.Second / 2)
		renewed := e.requestAuth(e.token(), "auth/token/renew-self", map[string]string{})
		fmt.Println("renewed the token")
		if renewed.TTL < ttl { // The token is approaching its maximum TTL.
			e.logIn()
		}
	}
}

func (e *example) write(value string) uint64 {
	data, err := json.Marshal(map[string]string{"value": value})
	check(err)
	response, err := call(e.token(), e.kv.Put, &pb.PutRequest{Path: e.path, Data: data})
	check(err)
	return response.Metadata.Version
}

func (e *example) read() uint64 {
	response, err := call(e.token(), e.kv.Get, &pb.GetRequest{Path: e.path})
	check(err)
	return response.Metadata.Version // response.Data is the secret, as JSON.
}

func (e *example) watch() {
	var revision uint64
	for {
		token := e.token()
		err := e.follow(token, &revision)
		if err != io.EOF && !isRetryable(err) && token == e.token() {
			log.Fatal(err)
		}
		backOff()
	}
}

// follow handles the events of one stream and advances the revision, until the stream ends.
func (e *example) follow(token string, revision *uint64) error {
	ctx, cancel := context.WithTimeout(context.Background(), watchTimeout)
	defer cancel()
	ctx = metadata.AppendToOutgoingContext(ctx, "x-holdfast-token", token)
	stream, err := e.kv.Watch(ctx, &pb.WatchRequest{Paths: []string{e.path}, SinceRevision: *revision})
	if err != nil {
		return err
	}
	for {
		event, err := stream.Recv()
		if err != nil {
			return err
		}
		switch {
		case event.GetStanding() != nil && *revision == 0:
			fmt.Println("watch started at version", e.read())
		case event.GetChange() != nil || event.GetResynchronize() != nil:
			fmt.Println("watch reloaded version", e.read())
		}
		*revision = event.Revision
	}
}

func requireEnv(name string) string {
	value := os.Getenv(name)
	if value == "" {
		log.Fatalf("set the environment variable %s", name)
	}
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
