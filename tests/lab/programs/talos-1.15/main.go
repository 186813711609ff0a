// Command lab-talos-1.15 checks defib against the library of a Talos version that cannot run in the lab.
//
//	lab-talos-1.15 serve FOLDER              writes credentials, prints a port, and serves a stub node until stdin is closed
//	lab-talos-1.15 patch VERSION PATCH...    applies the patches to the configuration that VERSION generates, and validates it
//
// An error is reported on stderr.
package main

import (
	"errors"
	"fmt"
	"os"

	"github.com/siderolabs/talos/pkg/machinery/config"
	"github.com/siderolabs/talos/pkg/machinery/config/configpatcher"
	"github.com/siderolabs/talos/pkg/machinery/config/generate"
	"github.com/siderolabs/talos/pkg/machinery/config/generate/secrets"
	"github.com/siderolabs/talos/pkg/machinery/config/machine"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "lab-talos-1.15:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	switch {
	case len(args) == 2 && args[0] == "serve":
		return serve(args[1])
	case len(args) > 2 && args[0] == "patch":
		return validatePatches(args[1], args[2:])
	default:
		return errors.New("usage: lab-talos-1.15 serve FOLDER | patch VERSION PATCH...")
	}
}

// newControlPlane returns the secrets and the machine configuration that talosctl generates for this Talos version.
func newControlPlane(version string, options ...secrets.Option) (*secrets.Bundle, config.Provider, error) {
	contract, err := config.ParseContractFromVersion(version)
	if err != nil {
		return nil, nil, err
	}

	// An RSA key for the service accounts would take a second.
	options = append(options, secrets.WithECDSAServiceAccountKey())

	bundle, err := secrets.NewBundle(secrets.NewClock(), contract, options...)
	if err != nil {
		return nil, nil, err
	}

	input, err := generate.NewInput("lab", "https://192.0.2.100:6443", "1.37.2",
		generate.WithVersionContract(contract), generate.WithSecretsBundle(bundle))
	if err != nil {
		return nil, nil, err
	}

	provider, err := input.Config(machine.TypeControlPlane)

	return bundle, provider, err
}

// installedMachine is a machine that already runs Talos from its disk.
type installedMachine struct{}

func (installedMachine) String() string        { return "metal" }
func (installedMachine) RequiresInstall() bool { return false }
func (installedMachine) InContainer() bool     { return false }

func validatePatches(version string, texts []string) error {
	_, provider, err := newControlPlane(version)
	if err != nil {
		return err
	}

	patches, err := configpatcher.LoadPatches(texts)
	if err != nil {
		return err
	}

	output, err := configpatcher.Apply(configpatcher.WithConfig(provider), patches)
	if err != nil {
		return err
	}

	if provider, err = output.Config(); err != nil {
		return err
	}

	_, err = provider.ValidateAsClient(installedMachine{})

	return err
}
