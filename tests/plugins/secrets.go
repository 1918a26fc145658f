package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/hashicorp/vault/sdk/framework"
	"github.com/hashicorp/vault/sdk/helper/pluginutil"
	"github.com/hashicorp/vault/sdk/logical"
	"github.com/hashicorp/vault/sdk/rotation"
)

type secretsEngine struct {
	framework.Backend
	uuid    string
	options map[string]string
	lock    sync.Mutex
	calls   int
}

type credential struct {
	Name     string `json:"name"`
	Renewals int    `json:"renewals"`
}

func newSecretsEngine(ctx context.Context, config *logical.BackendConfig) (logical.Backend, error) {
	engine := &secretsEngine{uuid: config.BackendUUID, options: config.Config}
	text, duration := framework.TypeString, framework.TypeDurationSecond
	data := path("data/(?P<key>.*)", fields{"key": text}, operations{
		logical.CreateOperation: writeEntry,
		logical.UpdateOperation: writeEntry,
		logical.ReadOperation:   readEntry,
		logical.ListOperation:   listEntries,
		logical.DeleteOperation: deleteEntry,
	})
	data.ExistenceCheck = func(ctx context.Context, req *logical.Request, _ *framework.FieldData) (bool, error) {
		return load(ctx, req.Storage, req.Path, &object{})
	}
	engine.Backend = framework.Backend{
		BackendType:    logical.TypeLogical,
		Help:           "A secrets engine for tests.",
		RunningVersion: version,
		PathsSpecial:   &logical.Paths{Unauthenticated: []string{"public/*"}, Root: []string{"root/*"}, Binary: []string{"binary/*"}},
		Paths: append(diagnosticPaths(),
			data,
			path("creds/(?P<name>.+)", fields{"name": text, "ttl": duration, "max_ttl": duration}, readOrWrite(engine.issue)),
			path("issued/(?P<id>.*)", fields{"id": text},
				operations{logical.ReadOperation: readEntry, logical.ListOperation: listEntries}),
			path("counter", nil, operations{logical.ReadOperation: readEntry, logical.UpdateOperation: engine.count}),
			path("periodic", nil, operations{logical.ReadOperation: readEntry}),
			path("wal", fields{"key": text}, operations{logical.UpdateOperation: writeWAL}),
			path("system", fields{"policy": text, "wrap": framework.TypeBool}, readOrWrite(engine.describeSystem)),
			path("enterprise", nil, readOrWrite(engine.callEnterprise)),
			path("raw", fields{"status": framework.TypeInt}, readOrWrite(raw)),
			path("error", fields{"code": framework.TypeInt}, readOrWrite(fail)),
		),
		Secrets:           []*framework.Secret{{Type: "credential", Renew: renew, Revoke: revoke}},
		Clean:             engine.cleanUp,
		PeriodicFunc:      periodic,
		WALRollback:       rollBack,
		WALRollbackMinAge: time.Nanosecond,
	}
	return engine, engine.Setup(ctx, config)
}

// cleanUp creates the file that the mount's options name. It hangs if that is a named pipe.
func (engine *secretsEngine) cleanUp(context.Context) {
	if name := engine.options["cleanup_file"]; name != "" {
		_ = os.WriteFile(name, nil, 0o600)
	}
}

// callEnterprise returns the errors of the calls that need Vault Enterprise.
func (engine *secretsEngine) callEnterprise(ctx context.Context, req *logical.Request, _ *framework.FieldData) (*logical.Response, error) {
	system := engine.System()
	_, token := system.GenerateIdentityToken(ctx, &pluginutil.IdentityTokenRequest{Audience: "test"})
	_, register := system.RegisterRotationJob(ctx,
		&rotation.RotationJobConfigureRequest{MountPoint: req.MountPoint, ReqPath: req.Path, RotationPeriod: time.Hour})
	deregister := system.DeregisterRotationJob(ctx,
		&rotation.RotationJobDeregisterRequest{MountPoint: req.MountPoint, ReqPath: req.Path})
	return respond(object{
		"GenerateIdentityToken": fmt.Sprint(token),
		"RegisterRotationJob":   fmt.Sprint(register),
		"DeregisterRotationJob": fmt.Sprint(deregister),
	})
}

func writeEntry(ctx context.Context, req *logical.Request, _ *framework.FieldData) (*logical.Response, error) {
	if err := store(ctx, req.Storage, req.Path, req.Data); err != nil {
		return nil, err
	}
	return respond(object{"operation": req.Operation})
}

func (engine *secretsEngine) issue(ctx context.Context, req *logical.Request, data *framework.FieldData) (*logical.Response, error) {
	id := rand.Text()
	if err := store(ctx, req.Storage, "issued/"+id, credential{Name: data.Get("name").(string)}); err != nil {
		return nil, err
	}
	response := engine.Secret("credential").Response(object{"id": id, "password": rand.Text()}, object{"id": id})
	response.Secret.TTL, response.Secret.MaxTTL = seconds(data, "ttl"), seconds(data, "max_ttl")
	return response, nil
}

func issuedKey(req *logical.Request) string {
	return fmt.Sprint("issued/", req.Secret.InternalData["id"])
}

func renew(ctx context.Context, req *logical.Request, _ *framework.FieldData) (*logical.Response, error) {
	var issued credential
	if found, err := load(ctx, req.Storage, issuedKey(req), &issued); !found || err != nil {
		return nil, errors.Join(errors.New("cannot read the credential"), err)
	}
	issued.Renewals++
	return &logical.Response{Secret: req.Secret}, store(ctx, req.Storage, issuedKey(req), issued)
}

func revoke(ctx context.Context, req *logical.Request, _ *framework.FieldData) (*logical.Response, error) {
	if found, err := load(ctx, req.Storage, "data/fail-revoke", &object{}); found || err != nil {
		return nil, errors.Join(errors.New("revocation failed"), err)
	}
	return nil, req.Storage.Delete(ctx, issuedKey(req))
}

func increment(ctx context.Context, storage logical.Storage, key, field string) (int, error) {
	counts := map[string]int{}
	if _, err := load(ctx, storage, key, &counts); err != nil {
		return 0, err
	}
	counts[field]++
	return counts[field], store(ctx, storage, key, counts)
}

// count also counts in memory, which shows an evaluation whose write was discarded.
func (engine *secretsEngine) count(ctx context.Context, req *logical.Request, _ *framework.FieldData) (*logical.Response, error) {
	engine.lock.Lock()
	defer engine.lock.Unlock()
	engine.calls++
	stored, err := increment(ctx, req.Storage, "counter", "stored")
	if err != nil {
		return nil, err
	}
	return respond(object{"stored": stored, "process": engine.calls})
}

func periodic(ctx context.Context, req *logical.Request) error {
	enabled, err := load(ctx, req.Storage, "data/periodic", &object{})
	if enabled && err == nil {
		_, err = increment(ctx, req.Storage, "periodic", "runs")
	}
	return err
}

func writeWAL(ctx context.Context, req *logical.Request, data *framework.FieldData) (*logical.Response, error) {
	_, err := framework.PutWAL(ctx, req.Storage, "test", data.Get("key"))
	return nil, err
}

func rollBack(ctx context.Context, req *logical.Request, kind string, key any) error {
	return store(ctx, req.Storage, fmt.Sprint("data/rolled-back-", key), object{"kind": kind})
}

func (engine *secretsEngine) describeSystem(ctx context.Context, req *logical.Request, data *framework.FieldData) (*logical.Response, error) {
	system := engine.System()
	result := object{
		"default_lease_ttl": system.DefaultLeaseTTL().Seconds(), "max_lease_ttl": system.MaxLeaseTTL().Seconds(),
		"tainted": system.Tainted(), "caching_disabled": system.CachingDisabled(), "local_mount": system.LocalMount(),
		"mlock_enabled": system.MlockEnabled(), "replication_state": system.ReplicationState(),
		"backend_uuid": engine.uuid, "options": engine.options,
	}
	report := func(name string) func(any, error) {
		return func(value any, err error) {
			if err != nil {
				result[name+"_error"] = err.Error()
			} else {
				result[name] = value
			}
		}
	}
	report("plugin_env")(system.PluginEnv(ctx))
	report("cluster_id")(system.ClusterID(ctx))
	if req.EntityID != "" {
		report("entity")(system.EntityInfo(req.EntityID))
		report("groups")(system.GroupsForEntity(req.EntityID))
	}
	if policy := data.Get("policy").(string); policy != "" {
		report("password")(system.GeneratePasswordFromPolicy(ctx, policy))
	}
	if data.Get("wrap").(bool) {
		report("wrapped")(system.ResponseWrapData(ctx, object{"wrapped": "value"}, time.Minute, false))
	}
	return respond(result)
}

func raw(_ context.Context, _ *logical.Request, data *framework.FieldData) (*logical.Response, error) {
	return respond(object{
		logical.HTTPStatusCode:  max(200, data.Get("status").(int)),
		logical.HTTPContentType: "text/plain",
		logical.HTTPRawBody:     []byte("raw body\n"),
	})
}

func fail(_ context.Context, _ *logical.Request, data *framework.FieldData) (*logical.Response, error) {
	if code := data.Get("code").(int); code != 0 {
		return nil, logical.CodedError(code, "coded error")
	}
	return logical.ErrorResponse("error response"), nil
}
