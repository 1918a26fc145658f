// Plugins for tests, built on Vault's SDK. The same program runs in Vault and in Holdfast.
//
// The file name selects the role: it contains "auth" or "database", or else the program is a secrets engine.
// A name that contains "single" turns multiplexing off, and one that ends in "-v1.2.3" reports that version.
package main

import (
	"log"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	dbplugin "github.com/hashicorp/vault/sdk/database/dbplugin/v5"
	"github.com/hashicorp/vault/sdk/plugin"
)

var (
	fileName = filepath.Base(os.Args[0])
	version  = regexp.MustCompile(`v\d+\.\d+\.\d+$`).FindString(fileName)
)

func main() {
	single := strings.Contains(fileName, "single")
	if strings.Contains(fileName, "database") {
		if single {
			dbplugin.Serve(&database{})
		} else {
			dbplugin.ServeMultiplex(func() (any, error) { return &database{}, nil })
		}
		return
	}
	options := &plugin.ServeOpts{BackendFactoryFunc: newSecretsEngine}
	if strings.Contains(fileName, "auth") {
		options.BackendFactoryFunc = newAuthMethod
	}
	serve := plugin.ServeMultiplex
	if single {
		serve = plugin.Serve
	}
	if err := serve(options); err != nil {
		log.Fatal(err)
	}
}
