// Command lab-runc wraps runc for Talos's containerd on a lab node, which is a container rather than a machine. It
// adjusts the OCI bundle and then executes the real runc:
//
//   - It removes oomScoreAdj, because lowering an OOM score requires CAP_SYS_RESOURCE.
//   - It removes the capabilities that the node lacks, because runc cannot grant them.
//   - It makes the rootfs mount private. Otherwise the container's mounts would propagate to the node, and each kubelet
//     restart would duplicate them.
package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

const realRunc = "/usr/bin/runc.real"

// unavailableCaps lists the capabilities that a lab node does not have.
var unavailableCaps = []string{"CAP_SYS_BOOT", "CAP_SYS_MODULE", "CAP_SYS_RESOURCE", "CAP_SYS_TIME"}

func main() {
	if bundle := bundleDir(os.Args); bundle != "" {
		if err := patchConfig(filepath.Join(bundle, "config.json")); err != nil {
			fmt.Fprintln(os.Stderr, "lab-runc:", err)
			os.Exit(1)
		}

		// The error is ignored: if rootfs is not a mount point, there is nothing to make private.
		_ = syscall.Mount("", filepath.Join(bundle, "rootfs"), "", syscall.MS_PRIVATE|syscall.MS_REC, "")
	}

	err := syscall.Exec(realRunc, append([]string{"runc"}, os.Args[1:]...), os.Environ())
	fmt.Fprintln(os.Stderr, "lab-runc:", realRunc, err)
	os.Exit(1)
}

// bundleDir returns the value of the --bundle flag, or "" if it is absent.
func bundleDir(args []string) string {
	for i, arg := range args {
		if value, ok := strings.CutPrefix(arg, "--bundle="); ok {
			return value
		}

		if arg == "--bundle" && i+1 < len(args) {
			return args[i+1]
		}
	}

	return ""
}

// patchConfig removes oomScoreAdj and unavailableCaps from the OCI runtime config at path, if the file exists.
func patchConfig(path string) error {
	data, err := os.ReadFile(path)
	if os.IsNotExist(err) {
		return nil
	}

	if err != nil {
		return err
	}

	var config map[string]json.RawMessage
	if err := json.Unmarshal(data, &config); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}

	var process map[string]json.RawMessage
	if err := json.Unmarshal(config["process"], &process); err != nil {
		return fmt.Errorf("%s: process: %w", path, err)
	}

	delete(process, "oomScoreAdj")

	var capSets map[string][]string
	if rawCaps := process["capabilities"]; rawCaps != nil {
		if err := json.Unmarshal(rawCaps, &capSets); err != nil {
			return fmt.Errorf("%s: capabilities: %w", path, err)
		}
	}

	for kind, set := range capSets {
		capSets[kind] = slices.DeleteFunc(set, func(name string) bool { return slices.Contains(unavailableCaps, name) })
	}

	if process["capabilities"], err = json.Marshal(capSets); err != nil {
		return err
	}

	if config["process"], err = json.Marshal(process); err != nil {
		return err
	}

	if data, err = json.Marshal(config); err != nil {
		return err
	}

	return os.WriteFile(path, data, 0o600)
}
