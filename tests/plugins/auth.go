package main

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/vault/sdk/framework"
	"github.com/hashicorp/vault/sdk/logical"
)

type user struct {
	Password string   `json:"password"`
	Policies []string `json:"policies"`
	Groups   []string `json:"groups"`
	TTL      int      `json:"ttl"`
}

func newAuthMethod(ctx context.Context, config *logical.BackendConfig) (logical.Backend, error) {
	text, list := framework.TypeString, framework.TypeCommaStringSlice
	method := &framework.Backend{
		BackendType:    logical.TypeCredential,
		Help:           "An auth method for tests.",
		RunningVersion: version,
		PathsSpecial:   &logical.Paths{Unauthenticated: []string{"login", "public/*"}, Root: []string{"root/*"}},
		AuthRenew:      renewLogin,
		Paths: append(diagnosticPaths(),
			path("users/(?P<name>.*)",
				fields{"name": text, "password": text, "policies": list, "groups": list, "ttl": framework.TypeDurationSecond},
				operations{
					logical.UpdateOperation: writeUser,
					logical.ReadOperation:   readEntry,
					logical.ListOperation:   listEntries,
					logical.DeleteOperation: deleteEntry,
				}),
			path("login", fields{"username": text, "password": text},
				operations{logical.UpdateOperation: logIn, logical.AliasLookaheadOperation: lookAhead}),
		),
	}
	return method, method.Setup(ctx, config)
}

func writeUser(ctx context.Context, req *logical.Request, data *framework.FieldData) (*logical.Response, error) {
	return nil, store(ctx, req.Storage, req.Path, user{
		Password: data.Get("password").(string),
		Policies: data.Get("policies").([]string),
		Groups:   data.Get("groups").([]string),
		TTL:      data.Get("ttl").(int),
	})
}

func (account user) groupAliases() (aliases []*logical.Alias) {
	for _, name := range account.Groups {
		aliases = append(aliases, &logical.Alias{Name: name})
	}
	return aliases
}

func lookAhead(_ context.Context, _ *logical.Request, data *framework.FieldData) (*logical.Response, error) {
	return &logical.Response{Auth: &logical.Auth{Alias: &logical.Alias{Name: data.Get("username").(string)}}}, nil
}

func logIn(ctx context.Context, req *logical.Request, data *framework.FieldData) (*logical.Response, error) {
	name := data.Get("username").(string)
	var account user
	found, err := load(ctx, req.Storage, "users/"+name, &account)
	if err != nil {
		return nil, err
	}
	if !found || account.Password != data.Get("password") {
		return logical.ErrorResponse("invalid username or password"), logical.ErrInvalidCredentials
	}
	return &logical.Response{Auth: &logical.Auth{
		DisplayName:  name,
		Policies:     account.Policies,
		Metadata:     map[string]string{"username": name},
		InternalData: object{"user": name},
		Alias:        &logical.Alias{Name: name, Metadata: map[string]string{"source": "test"}},
		GroupAliases: account.groupAliases(),
		LeaseOptions: logical.LeaseOptions{TTL: time.Duration(account.TTL) * time.Second, Renewable: true},
	}}, nil
}

func renewLogin(ctx context.Context, req *logical.Request, _ *framework.FieldData) (*logical.Response, error) {
	name, _ := req.Auth.InternalData["user"].(string)
	var account user
	if found, err := load(ctx, req.Storage, "users/"+name, &account); !found || err != nil {
		return nil, errors.Join(errors.New("cannot read the user"), err)
	}
	if once, found := req.Auth.InternalData["renew_once"]; found {
		if once != true {
			return nil, errors.New("the token was already renewed")
		}
		req.Auth.InternalData["renew_once"] = false
	}
	req.Auth.TTL = time.Duration(account.TTL) * time.Second
	req.Auth.GroupAliases = account.groupAliases()
	return &logical.Response{Auth: req.Auth}, nil
}
