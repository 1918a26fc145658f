// cert-manager's controllers, unmodified. Its module has no main package, so this one starts them.
//
//	cert-manager controller       runs the controllers against the API server of KUBECONFIG
//	cert-manager solver ARGS...   answers one HTTP-01 challenge, given the arguments of its solver pod
package main

import (
	"context"
	"flag"
	"log"
	"os"
	"time"

	"github.com/cert-manager/cert-manager/pkg/controller"
	"github.com/cert-manager/cert-manager/pkg/issuer/acme/http/solver"
	"github.com/cert-manager/cert-manager/pkg/logs"

	// Each of these registers a controller or a type of issuer.
	_ "github.com/cert-manager/cert-manager/pkg/controller/acmechallenges"
	_ "github.com/cert-manager/cert-manager/pkg/controller/acmeorders"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificaterequests/acme"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificaterequests/approver"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificaterequests/ca"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificaterequests/selfsigned"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificaterequests/vault"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/issuing"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/keymanager"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/readiness"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/requestmanager"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/revisionmanager"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/trigger"
	_ "github.com/cert-manager/cert-manager/pkg/controller/clusterissuers"
	_ "github.com/cert-manager/cert-manager/pkg/controller/issuers"
	_ "github.com/cert-manager/cert-manager/pkg/issuer/acme"
	_ "github.com/cert-manager/cert-manager/pkg/issuer/ca"
	_ "github.com/cert-manager/cert-manager/pkg/issuer/selfsigned"
	_ "github.com/cert-manager/cert-manager/pkg/issuer/vault"
)

const workers = 5

func main() {
	switch {
	case len(os.Args) == 2 && os.Args[1] == "controller":
		log.Fatal(runControllers(context.Background()))
	case len(os.Args) > 2 && os.Args[1] == "solver":
		log.Fatal(runSolver(os.Args[2:]))
	default:
		log.Fatal("usage: cert-manager controller | cert-manager solver ARGS...")
	}
}

// options returns the defaults of an installation, including the hour that follows a failed request.
func options() controller.ContextOptions {
	options := controller.ContextOptions{Kubeconfig: os.Getenv("KUBECONFIG")}
	options.ClusterResourceNamespace = "cert-manager"
	options.CertificateRequestMinimumBackoffDuration = time.Hour
	options.CertificateRequestMaximumBackoffDuration = 32 * time.Hour
	options.MaxConcurrentChallenges = 60
	options.DNS01CheckRetryPeriod = 10 * time.Second
	options.HTTP01SolverImage = "solver"
	return options
}

func runControllers(ctx context.Context) error {
	factory, err := controller.NewContextFactory(ctx, options())
	if err != nil {
		return err
	}
	stopped := make(chan error)
	for _, construct := range controller.Known() {
		instance, err := construct(factory)
		if err != nil {
			return err
		}
		go func() { stopped <- instance.Run(workers, ctx) }()
	}
	shared, err := factory.Build()
	if err != nil {
		return err
	}
	shared.SharedInformerFactory.Start(ctx.Done())
	shared.KubeSharedInformerFactory.Start(ctx.Done())
	shared.HTTP01ResourceMetadataInformersFactory.Start(ctx.Done())
	return <-stopped
}

func runSolver(arguments []string) error {
	var server solver.HTTP01Solver
	flags := flag.NewFlagSet("solver", flag.ExitOnError)
	flags.IntVar(&server.ListenPort, "listen-port", 0, "the port to listen on")
	flags.StringVar(&server.Domain, "domain", "", "the name that is being validated")
	flags.StringVar(&server.Token, "token", "", "the challenge's token")
	flags.StringVar(&server.Key, "key", "", "the key authorization")
	if err := flags.Parse(arguments); err != nil {
		return err
	}
	return server.Listen(logs.Log)
}
