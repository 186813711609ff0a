// Command lab-talos gives the test lab access to machinery, the upstream library on which talosctl and the Talos
// servers and controllers are built.
//
//	lab-talos credentials FOLDER   generates the CAs, certificates, keys and talosconfig described on stdin
//	lab-talos ask                  sends the calls listed on stdin with the Talos client and decodes the responses
//	lab-talos stand-in             serves the Talos API of a stub node until stdin is closed
//
// Input is JSON on stdin and output is JSON on stdout. An error is reported as one line on stderr.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"

	"github.com/cosi-project/runtime/pkg/state"
	"github.com/cosi-project/runtime/pkg/state/impl/inmem"
	"github.com/cosi-project/runtime/pkg/state/impl/namespaced"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "lab-talos:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	switch {
	case len(args) == 2 && args[0] == "credentials":
		return generateCredentials(args[1])
	case len(args) == 1 && args[0] == "ask":
		return runCalls()
	case len(args) == 1 && args[0] == "stand-in":
		return serveStubNode()
	default:
		return errors.New("usage: lab-talos credentials FOLDER | ask | stand-in")
	}
}

// decodeStdin decodes one JSON value from stdin into target. It rejects unknown fields, because they indicate input
// for a different version of this program.
func decodeStdin(target any) error {
	decoder := json.NewDecoder(os.Stdin)
	decoder.DisallowUnknownFields()

	if err := decoder.Decode(target); err != nil {
		return fmt.Errorf("stdin: %w", err)
	}

	return nil
}

// newState is not in node.go, because that file is also built with a later version of this library.
func newState() state.State {
	return state.WrapCore(namespaced.NewState(inmem.Build))
}
