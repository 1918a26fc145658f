package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/hashicorp/vault/sdk/framework"
	"github.com/hashicorp/vault/sdk/logical"
)

type (
	object     = map[string]any
	fields     = map[string]framework.FieldType
	operations = map[logical.Operation]framework.OperationFunc
)

func path(pattern string, types fields, handlers operations) *framework.Path {
	result := &framework.Path{
		Pattern:             pattern,
		Fields:              map[string]*framework.FieldSchema{},
		Operations:          map[logical.Operation]framework.OperationHandler{},
		HelpSynopsis:        "A path for tests.",
		TakesArbitraryInput: true,
	}
	for name, kind := range types {
		result.Fields[name] = &framework.FieldSchema{Type: kind, Description: "The " + name + "."}
	}
	for operation, handler := range handlers {
		result.Operations[operation] = &framework.PathOperation{Callback: handler}
	}
	return result
}

func readOrWrite(handler framework.OperationFunc) operations {
	return operations{logical.ReadOperation: handler, logical.UpdateOperation: handler}
}

func respond(data object) (*logical.Response, error) {
	return &logical.Response{Data: data}, nil
}

func seconds(data *framework.FieldData, name string) time.Duration {
	return time.Duration(data.Get(name).(int)) * time.Second
}

// load reports whether the entry exists.
func load(ctx context.Context, storage logical.Storage, key string, value any) (bool, error) {
	entry, err := storage.Get(ctx, key)
	if entry == nil || err != nil {
		return false, err
	}
	return true, entry.DecodeJSON(value)
}

func store(ctx context.Context, storage logical.Storage, key string, value any) error {
	entry, err := logical.StorageEntryJSON(key, value)
	if err != nil {
		return err
	}
	return storage.Put(ctx, entry)
}

func readEntry(ctx context.Context, req *logical.Request, _ *framework.FieldData) (*logical.Response, error) {
	var value object
	if found, err := load(ctx, req.Storage, req.Path, &value); !found || err != nil {
		return nil, err
	}
	return respond(value)
}

func listEntries(ctx context.Context, req *logical.Request, _ *framework.FieldData) (*logical.Response, error) {
	keys, err := req.Storage.List(ctx, req.Path)
	return logical.ListResponse(keys), err
}

func deleteEntry(ctx context.Context, req *logical.Request, _ *framework.FieldData) (*logical.Response, error) {
	return nil, req.Storage.Delete(ctx, req.Path)
}

// diagnosticPaths show what the plugin receives, and make its process fail.
func diagnosticPaths() []*framework.Path {
	return []*framework.Path{
		path("echo", nil, readOrWrite(echo)),
		path("public/echo", nil, readOrWrite(echo)),
		path("root/echo", nil, readOrWrite(echo)),
		path("binary/echo", nil, readOrWrite(echo)),
		path("reply", nil, readOrWrite(reply)),
		path("public/reply", nil, readOrWrite(reply)),
		path("process", nil, readOrWrite(describeProcess)),
		path("crash", nil, readOrWrite(crash)),
		path("hang", fields{"seconds": framework.TypeDurationSecond}, readOrWrite(hang)),
		path("flood", fields{"megabytes": framework.TypeInt}, readOrWrite(flood)),
	}
}

func echo(_ context.Context, req *logical.Request, _ *framework.FieldData) (*logical.Response, error) {
	address := ""
	if req.Connection != nil {
		address = req.Connection.RemoteAddr
	}
	return respond(object{
		"id": req.ID, "operation": req.Operation, "path": req.Path, "data": req.Data, "headers": req.Headers,
		"client_token": req.ClientToken, "client_token_accessor": req.ClientTokenAccessor,
		"display_name": req.DisplayName, "entity_id": req.EntityID, "remote_address": address,
		"mount_point": req.MountPoint, "mount_type": req.MountType, "mount_accessor": req.MountAccessor,
	})
}

// reply returns the response and the error that the request describes.
func reply(_ context.Context, req *logical.Request, _ *framework.FieldData) (*logical.Response, error) {
	var wanted struct {
		Response *logical.Response
		Error    string
		Code     int
	}
	if err := json.Unmarshal([]byte(fmt.Sprint(req.Data["reply"])), &wanted); err != nil || wanted.Error == "" {
		return wanted.Response, err
	}
	if wanted.Code != 0 {
		return wanted.Response, logical.CodedError(wanted.Code, wanted.Error)
	}
	for _, typed := range []error{
		logical.ErrUnsupportedOperation, logical.ErrUnsupportedPath, logical.ErrInvalidRequest,
		logical.ErrPermissionDenied, &logical.StatusBadRequest{Err: "bad request"},
	} {
		if typed.Error() == wanted.Error {
			return wanted.Response, typed
		}
	}
	return wanted.Response, errors.New(wanted.Error)
}

func describeProcess(context.Context, *logical.Request, *framework.FieldData) (*logical.Response, error) {
	directory, _ := os.Getwd()
	groups, _ := os.Getgroups()
	return respond(object{
		"pid": os.Getpid(), "uid": os.Getuid(), "gid": os.Getgid(), "groups": groups,
		"env": os.Environ(), "args": os.Args, "cwd": directory,
	})
}

func crash(context.Context, *logical.Request, *framework.FieldData) (*logical.Response, error) {
	os.Exit(3)
	return nil, nil
}

// hang ignores cancellation and then writes, as a request that outlives its leader would.
func hang(_ context.Context, req *logical.Request, data *framework.FieldData) (*logical.Response, error) {
	duration := seconds(data, "seconds")
	if duration == 0 {
		duration = time.Hour
	}
	time.Sleep(duration)
	return nil, store(context.Background(), req.Storage, "data/after-hang", object{"written": true})
}

func flood(_ context.Context, _ *logical.Request, data *framework.FieldData) (*logical.Response, error) {
	line := strings.Repeat("x", 1023)
	for range max(1, data.Get("megabytes").(int)) * 512 {
		fmt.Fprintln(os.Stdout, line)
		fmt.Fprintln(os.Stderr, line)
	}
	return nil, nil
}
