// Command lab-proxmox calls a Proxmox VE API with the third-party client go-proxmox. It reads a JSON request from stdin
// and prints the decoded responses as a JSON object, for the calling test to check.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"time"

	"github.com/luthermonson/go-proxmox"
)

// timeout limits the total duration of all calls.
const timeout = time.Minute

// request identifies the API endpoint, its credentials and the virtual machine to modify.
type request struct {
	// URL ends in /api2/json.
	URL    string `json:"url"`
	CA     string `json:"ca"`
	Token  string `json:"token"`
	Secret string `json:"secret"`
	Host   string `json:"host"`
	VM     int    `json:"vm"`
}

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run() error {
	var req request
	if err := json.NewDecoder(os.Stdin).Decode(&req); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()

	client := proxmox.NewClient(req.URL,
		proxmox.WithRootCAFile(req.CA),
		proxmox.WithAPIToken(req.Token, req.Secret),
	)

	results := map[string]any{}
	for _, step := range []func(context.Context, *proxmox.Client, request, map[string]any) error{queryCluster, queryHost, exerciseVM} {
		if err := step(ctx, client, req, results); err != nil {
			return err
		}
	}

	return json.NewEncoder(os.Stdout).Encode(results)
}

// record stores value in results under name. If err is not nil, it returns err prefixed with name instead.
func record[T any](results map[string]any, name string, value T, err error) error {
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}

	results[name] = value

	return nil
}

func queryCluster(ctx context.Context, client *proxmox.Client, _ request, results map[string]any) error {
	version, err := client.Version(ctx)
	if err := record(results, "version", version, err); err != nil {
		return err
	}

	permissions, err := client.Permissions(ctx, nil)
	if err := record(results, "permissions", permissions, err); err != nil {
		return err
	}

	nodes, err := client.Nodes(ctx)
	if err := record(results, "nodes", nodes, err); err != nil {
		return err
	}

	cluster, err := client.Cluster(ctx)
	if err := record(results, "cluster", cluster, err); err != nil {
		return err
	}

	resources, err := cluster.Resources(ctx)
	if err := record(results, "resources", resources, err); err != nil {
		return err
	}

	haResources, err := cluster.HAResources(ctx, "")
	if err := record(results, "ha resources", haResources, err); err != nil {
		return err
	}

	haStatus, err := cluster.HAStatus(ctx)
	if err := record(results, "ha status", haStatus, err); err != nil {
		return err
	}

	qdevice, err := cluster.QDevice(ctx)
	if err := record(results, "qdevice", qdevice, err); err != nil {
		return err
	}

	notBackedUp, err := cluster.GuestsNotInBackup(ctx)

	return record(results, "not in backup", notBackedUp, err)
}

func queryHost(ctx context.Context, client *proxmox.Client, req request, results map[string]any) error {
	node, err := client.Node(ctx, req.Host)
	if err := record(results, "node", node, err); err != nil {
		return err
	}

	machines, err := node.VirtualMachines(ctx)
	if err := record(results, "machines", machines, err); err != nil {
		return err
	}

	containers, err := node.Containers(ctx)
	if err := record(results, "containers", containers, err); err != nil {
		return err
	}

	storages, err := node.Storages(ctx)

	return record(results, "storages", storages, err)
}

// exerciseVM reads the virtual machine, changes its CPU weight, runs the power actions and reads it again. The exit
// status of each action is stored under the key "ends".
func exerciseVM(ctx context.Context, client *proxmox.Client, req request, results map[string]any) error {
	node := new(proxmox.Node).New(client, req.Host)

	vm, err := node.VirtualMachine(ctx, req.VM)
	if err := record(results, "machine", vm, err); err != nil {
		return err
	}

	if err := vm.ConfigSync(ctx, proxmox.VirtualMachineOption{Name: "cpuunits", Value: 1024}); err != nil {
		return fmt.Errorf("cpuunits: %w", err)
	}

	exitStatuses := map[string]string{}

	for _, action := range []struct {
		name  string
		start func(context.Context) (*proxmox.Task, error)
	}{
		{"start while it runs", vm.Start},
		{"reset", vm.Reset},
		{"pause", vm.Pause},
		{"resume", vm.Resume},
		{"stop", vm.Stop},
		{"start", vm.Start},
	} {
		task, err := action.start(ctx)
		if err != nil {
			return fmt.Errorf("%s: %w", action.name, err)
		}

		if err := task.Wait(ctx, 100*time.Millisecond, timeout); err != nil {
			return fmt.Errorf("%s: %w", action.name, err)
		}

		exitStatuses[action.name] = task.ExitStatus
	}

	results["ends"] = exitStatuses

	tasks, err := node.Tasks(ctx, &proxmox.NodeTasksOptions{VMID: req.VM})
	if err := record(results, "tasks", tasks, err); err != nil {
		return err
	}

	updatedVM, err := node.VirtualMachine(ctx, req.VM)

	return record(results, "machine afterwards", updatedVM, err)
}
