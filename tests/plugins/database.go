package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	dbplugin "github.com/hashicorp/vault/sdk/database/dbplugin/v5"
	"github.com/hashicorp/vault/sdk/logical"
)

// database keeps its users in the JSON file that the setting "file" names.
//
// Words in FILE.fail make a call fail. A word is "initialize", "new", "update" or "delete", optionally after
// "crash-", "hang-", "after-" or "pause-". Once the call has had its effect, "after-" reports an error, and "pause-"
// waits until FILE.fail is removed. The setting "all_types" enables keys and certificates as credentials.
type database struct {
	file, username, password string
}

type databaseUser struct {
	Password   string   `json:"password"`
	Expiration int64    `json:"expiration"`
	Statements []string `json:"statements"`
	Type       string   `json:"type"`
	PublicKey  string   `json:"public_key"`
	Subject    string   `json:"subject"`
	Version    string   `json:"version"`
}

type databaseUsers = map[string]*databaseUser

var fileLock sync.Mutex

func (db *database) transact(call string, change func(databaseUsers) error) error {
	content, _ := os.ReadFile(db.file + ".fail")
	switches := strings.Fields(string(content))
	failure := fmt.Errorf("%s failed with the password %s", call, db.password)
	switch {
	case slices.Contains(switches, call):
		return failure
	case slices.Contains(switches, "crash-"+call):
		os.Exit(3)
	case slices.Contains(switches, "hang-"+call):
		time.Sleep(time.Hour)
	}
	fileLock.Lock()
	defer fileLock.Unlock()
	users := databaseUsers{}
	content, err := os.ReadFile(db.file)
	if err == nil {
		err = json.Unmarshal(content, &users)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if root := users[db.username]; root != nil && root.Password != db.password {
		return errors.New("authentication failed")
	}
	if err := change(users); err != nil {
		return err
	}
	content, _ = json.Marshal(users)
	temporary := fmt.Sprint(db.file, ".", os.Getpid())
	if err := errors.Join(os.WriteFile(temporary, content, 0o644), os.Rename(temporary, db.file)); err != nil {
		return err
	}
	for slices.Contains(switches, "pause-"+call) && err == nil {
		time.Sleep(10 * time.Millisecond)
		_, err = os.Stat(db.file + ".fail")
	}
	if slices.Contains(switches, "after-"+call) {
		return failure
	}
	return nil
}

func (db *database) Initialize(_ context.Context, req dbplugin.InitializeRequest) (dbplugin.InitializeResponse, error) {
	db.file, _ = req.Config["file"].(string)
	db.username, _ = req.Config["username"].(string)
	db.password, _ = req.Config["password"].(string)
	response := dbplugin.InitializeResponse{Config: req.Config}
	if db.file == "" {
		return response, errors.New("file is required")
	}
	if req.Config["all_types"] == true {
		response.SetSupportedCredentialTypes([]dbplugin.CredentialType{
			dbplugin.CredentialTypePassword, dbplugin.CredentialTypeRSAPrivateKey, dbplugin.CredentialTypeClientCertificate,
		})
	}
	if !req.VerifyConnection {
		return response, nil
	}
	return response, db.transact("initialize", func(databaseUsers) error { return nil })
}

func (db *database) NewUser(_ context.Context, req dbplugin.NewUserRequest) (dbplugin.NewUserResponse, error) {
	name := fmt.Sprintf("v-%s-%s-%s", req.UsernameConfig.DisplayName, req.UsernameConfig.RoleName, rand.Text()[:8])
	return dbplugin.NewUserResponse{Username: name}, db.transact("new", func(users databaseUsers) error {
		users[name] = &databaseUser{
			req.Password, req.Expiration.Unix(), append(req.Statements.Commands, req.RollbackStatements.Commands...),
			req.CredentialType.String(), string(req.PublicKey), req.Subject, version,
		}
		return nil
	})
}

func (db *database) UpdateUser(_ context.Context, req dbplugin.UpdateUserRequest) (dbplugin.UpdateUserResponse, error) {
	return dbplugin.UpdateUserResponse{}, db.transact("update", func(users databaseUsers) error {
		account := users[req.Username]
		if account == nil {
			return errors.New("the user does not exist")
		}
		if change := req.Password; change != nil {
			account.Password, account.Statements = change.NewPassword, change.Statements.Commands
		}
		if change := req.PublicKey; change != nil {
			account.PublicKey, account.Statements = string(change.NewPublicKey), change.Statements.Commands
			account.Type = req.CredentialType.String()
		}
		if change := req.Expiration; change != nil {
			account.Expiration, account.Statements = change.NewExpiration.Unix(), change.Statements.Commands
		}
		return nil
	})
}

func (db *database) DeleteUser(_ context.Context, req dbplugin.DeleteUserRequest) (dbplugin.DeleteUserResponse, error) {
	return dbplugin.DeleteUserResponse{}, db.transact("delete", func(users databaseUsers) error {
		if slices.Contains(req.Statements.Commands, "disable") {
			users[req.Username] = &databaseUser{Statements: req.Statements.Commands}
		} else {
			delete(users, req.Username)
		}
		return nil
	})
}

func (db *database) Type() (string, error) { return "test", nil }

func (db *database) Close() error { return nil }

func (db *database) PluginVersion() logical.PluginVersion {
	return logical.PluginVersion{Version: version}
}
