// HashiCorp's Go client, unmodified, from making the keys to sealing. The test kills the node that this names; see
// test_vault_clients.py.
package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"log"
	"os"
	"reflect"
	"strings"
	"time"

	"github.com/hashicorp/vault/api"
)

var ctx = context.Background()

func client(address, token string) *api.Client {
	config := api.DefaultConfig() // VAULT_CACERT
	config.Address = address
	made := must(api.NewClient(config))
	made.SetToken(token)
	return made.WithRequestCallbacks(named)
}

// By its id, the node carries a request over a change of leader, which a busy machine brings.
func named(request *api.Request) {
	id := make([]byte, 16)
	must(rand.Read(id))
	request.Headers.Set("X-Holdfast-Request-Id", hex.EncodeToString(id)+"-1")
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Output(3, err.Error())
		os.Exit(1)
	}
}

func same(found, wanted any) {
	if !reflect.DeepEqual(found, wanted) {
		log.Output(2, fmt.Sprintf("found %v, wanted %v", found, wanted))
		os.Exit(1)
	}
}

func refused(err error, status int) {
	if response, ok := errors.AsType[*api.ResponseError](err); !ok || response.StatusCode != status {
		log.Output(2, fmt.Sprintf("wanted status %d, found %v", status, err))
		os.Exit(1)
	}
}

func eventually[T any](action func() (T, error)) T {
	value, err := action()
	for tries := 0; err != nil && tries < 100; tries++ {
		time.Sleep(100 * time.Millisecond)
		value, err = action()
	}
	return must(value, err)
}

func main() {
	log.SetFlags(log.Lshortfile)
	addresses := strings.Fields(os.Getenv("VAULT_ADDRS"))
	made := eventually(func() (*api.InitResponse, error) {
		return client(addresses[0], "").Sys().Init(&api.InitRequest{SecretShares: 3, SecretThreshold: 2})
	})
	for _, address := range addresses {
		for _, key := range made.Keys[:2] {
			must(client(address, "").Sys().Unseal(key))
		}
	}
	root := client(addresses[0], made.RootToken)
	same(must(eventually(root.Auth().Token().LookupSelf).TokenID()), made.RootToken) // what `vault login` keeps
	same(must(root.Sys().Health()).Initialized, true)

	kv := root.KVv2("secret")
	must(kv.Put(ctx, "app/db", map[string]any{"user": "admin"}))
	must(kv.Patch(ctx, "app/db", map[string]any{"port": "5432"}))
	same(must(kv.Get(ctx, "app/db")).Data, map[string]any{"user": "admin", "port": "5432"})
	same(len(must(kv.GetVersionsAsList(ctx, "app/db"))), 2)
	_, err := kv.Get(ctx, "nothing")
	same(errors.Is(err, api.ErrSecretNotFound), true)
	check(root.Sys().Mount("plain", &api.MountInput{Type: "kv", Config: api.MountConfigInput{DefaultLeaseTTL: "1h"}}))
	check(root.Sys().Remount("plain", "moved"))
	same(must(root.Sys().MountConfig("moved")).DefaultLeaseTTL, 3600)

	check(root.Sys().PutPolicy("app", `path "secret/data/app/*" { capabilities = ["read"] }`))
	check(root.Sys().EnableAuthWithOptions("userpass", &api.EnableAuthOptions{Type: "userpass"}))
	must(root.Logical().Write("auth/userpass/users/amy", map[string]any{"password": "pw-amy", "policies": "app"}))
	login := must(client(addresses[1], "").Logical().Write("auth/userpass/login/amy", map[string]any{"password": "pw-amy"}))
	amy := client(addresses[1], must(login.TokenID()))
	same(must(amy.Sys().CapabilitiesSelf("secret/data/app/db")), []string{"read"})
	_, err = amy.KVv2("secret").Put(ctx, "app/db", nil)
	refused(err, 403)

	token := must(root.Auth().Token().Create(&api.TokenCreateRequest{Policies: []string{"app"}, TTL: "1h"})).Auth
	same(must(root.Auth().Token().Renew(token.ClientToken, 600)).Auth.LeaseDuration, 600)
	check(root.Auth().Token().RevokeTree(token.ClientToken))
	_, err = client(addresses[2], token.ClientToken).Auth().Token().LookupSelf()
	refused(err, 403)

	check(root.Sys().Mount("leasing", &api.MountInput{Type: "leasing"}))
	must(root.Logical().Write("leasing/config/app", map[string]any{"ttl": "1h"}))
	credential := must(root.Logical().Read("leasing/creds/app"))
	same(must(root.Sys().Renew(credential.LeaseID, 600)).LeaseDuration, 600)
	check(root.Sys().Revoke(credential.LeaseID))

	wrapping := client(addresses[0], made.RootToken)
	wrapping.SetWrappingLookupFunc(func(string, string) string { return "60s" })
	wrapped := must(wrapping.Logical().Read("secret/data/app/db")).WrapInfo
	unwrapped := must(client(addresses[1], "").Logical().Unwrap(wrapped.Token))
	same(unwrapped.Data["data"].(map[string]any)["user"], "admin")

	var snapshot bytes.Buffer
	check(root.Sys().RaftSnapshot(&snapshot))
	must(kv.Put(ctx, "app/db", map[string]any{"user": "after"}))
	eventually(func() (any, error) { // it tries this once only, also while another node begins to lead
		return nil, root.Sys().RaftSnapshotRestore(bytes.NewReader(snapshot.Bytes()), false)
	})
	same(eventually(func() (*api.KVSecret, error) { return kv.Get(ctx, "app/db") }).Data["user"], "admin")

	leader := must(root.Sys().Leader()).LeaderAddress
	fmt.Println("kill", leader)
	must(bufio.NewReader(os.Stdin).ReadString('\n'))
	var left []*api.Client
	for _, address := range addresses {
		if address != leader {
			left = append(left, client(address, made.RootToken))
		}
	}
	left[0].SetMaxRetries(0)
	must(left[0].KVv2("secret").Put(ctx, "app/db", map[string]any{"user": "new"}))
	same(must(left[1].KVv2("secret").Get(ctx, "app/db")).Data["user"], "new")

	check(left[0].Sys().Seal())
	same(must(left[0].Sys().SealStatus()).Sealed, true)
	fmt.Println("done")
}
