package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"

	"github.com/cosi-project/runtime/api/v1alpha1"
	"github.com/cosi-project/runtime/pkg/resource"
	"github.com/cosi-project/runtime/pkg/safe"
	"github.com/cosi-project/runtime/pkg/state"
	"github.com/cosi-project/runtime/pkg/state/protobuf/server"
	"github.com/siderolabs/talos/pkg/machinery/api/machine"
	timeapi "github.com/siderolabs/talos/pkg/machinery/api/time"
	"github.com/siderolabs/talos/pkg/machinery/resources/etcd"
	"github.com/siderolabs/talos/pkg/machinery/resources/k8s"
	"github.com/siderolabs/talos/pkg/machinery/resources/network"
	"github.com/siderolabs/talos/pkg/machinery/resources/runtime"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
)

// nodeConfig describes a stub node, which serves fixed data through the upstream Talos message types and state server.
type nodeConfig struct {
	// CredentialsDir is the output directory of the credentials subcommand.
	CredentialsDir string `json:"credentials"`
	// CertName is the base name of the server certificate and key in CredentialsDir.
	CertName string `json:"name"`
	// Listen is an IP address and port.
	Listen   string `json:"listen"`
	Hostname string `json:"hostname"`
	// MemberID is the ID of the node's etcd member, as 16 hex digits.
	MemberID string `json:"member"`
	// KubeletStopMS is how long the kubelet takes to stop, in milliseconds.
	KubeletStopMS int64 `json:"stopping_ms"`
}

// stageChange sets the machine stage of a running stub node.
type stageChange struct {
	Stage runtime.MachineStage `json:"stage"`
}

// serveStubNode serves the Talos API until stdin is closed, so that it never outlives its parent process. Stdin carries
// a nodeConfig followed by any number of stageChange values.
func serveStubNode() error {
	decoder := json.NewDecoder(os.Stdin)

	var node nodeConfig
	if err := decoder.Decode(&node); err != nil {
		return err
	}

	resources := newState()
	if err := node.createResources(resources); err != nil {
		return err
	}

	creds, err := node.serverCredentials()
	if err != nil {
		return err
	}

	listener, err := net.Listen("tcp", node.Listen)
	if err != nil {
		return err
	}

	services := newStubServices(node)
	grpcServer := grpc.NewServer(grpc.Creds(creds))
	machine.RegisterMachineServiceServer(grpcServer, services)
	timeapi.RegisterTimeServiceServer(grpcServer, services)
	v1alpha1.RegisterStateServer(grpcServer, server.NewState(resources))

	serveErr := make(chan error, 1)

	go func() { serveErr <- grpcServer.Serve(listener) }()

	if err := applyStageChanges(decoder, resources); err != nil {
		return err
	}

	grpcServer.Stop()

	return <-serveErr
}

// applyStageChanges applies stage changes from decoder until EOF. It prints "{}" on stdout once at the start, to signal
// readiness, and again after each change.
func applyStageChanges(decoder *json.Decoder, resources state.State) error {
	encoder := json.NewEncoder(os.Stdout)

	for {
		if err := encoder.Encode(struct{}{}); err != nil {
			return err
		}

		var change stageChange
		if err := decoder.Decode(&change); err != nil {
			if errors.Is(err, io.EOF) {
				return nil
			}

			return err
		}

		_, err := safe.StateUpdateWithConflicts(context.Background(), resources, runtime.NewMachineStatus().Metadata(),
			func(status *runtime.MachineStatus) error {
				status.TypedSpec().Stage = change.Stage

				return nil
			})
		if err != nil {
			return err
		}
	}
}

// createResources adds the COSI resources of a healthy control plane node.
func (n nodeConfig) createResources(resources state.State) error {
	address, err := netip.ParseAddrPort(n.Listen)
	if err != nil {
		return err
	}

	status := runtime.NewMachineStatus()
	*status.TypedSpec() = runtime.MachineStatusSpec{
		Stage:  runtime.MachineStageRunning,
		Status: runtime.MachineStatusStatus{Ready: true},
	}

	member := etcd.NewMember(etcd.NamespaceName, etcd.LocalMemberID)
	member.TypedSpec().MemberID = n.MemberID

	hostname := network.NewHostnameStatus(network.NamespaceName, network.HostnameID)
	hostname.TypedSpec().Hostname = n.Hostname

	addresses := network.NewNodeAddress(network.NamespaceName, network.NodeAddressCurrentID)
	addresses.TypedSpec().Addresses = []netip.Prefix{netip.PrefixFrom(address.Addr(), address.Addr().BitLen())}

	pod := k8s.NewStaticPodStatus(k8s.NamespaceName, "kube-system/kube-apiserver-"+n.Hostname)
	pod.TypedSpec().PodStatus = map[string]any{"phase": "Running"}

	for _, item := range []resource.Resource{status, member, hostname, addresses, pod} {
		if err := resources.Create(context.Background(), item); err != nil {
			return err
		}
	}

	return nil
}

// serverCredentials configures mutual TLS as apid does: clients need a certificate signed by the Talos CA.
func (n nodeConfig) serverCredentials() (credentials.TransportCredentials, error) {
	path := func(name string) string { return filepath.Join(n.CredentialsDir, name) }

	serverCert, err := tls.LoadX509KeyPair(path(n.CertName+".crt"), path(n.CertName+".key"))
	if err != nil {
		return nil, err
	}

	caPEM, err := os.ReadFile(path("talos-ca.crt"))
	if err != nil {
		return nil, err
	}

	clientCAs := x509.NewCertPool()
	if !clientCAs.AppendCertsFromPEM(caPEM) {
		return nil, errors.New("talos-ca.crt holds no certificate")
	}

	return credentials.NewTLS(&tls.Config{
		Certificates: []tls.Certificate{serverCert},
		ClientAuth:   tls.RequireAndVerifyClientCert,
		ClientCAs:    clientCAs,
		MinVersion:   tls.VersionTLS13,
	}), nil
}
