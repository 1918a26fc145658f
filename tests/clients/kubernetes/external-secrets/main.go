// The External Secrets Operator, unmodified, with its own command line.
package main

import operator "github.com/external-secrets/external-secrets/cmd/controller"

func main() { operator.Execute() }
