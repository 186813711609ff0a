package main

import (
	"context"
	"crypto/tls"
	stdx509 "crypto/x509"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"

	"github.com/cosi-project/runtime/api/v1alpha1"
	"github.com/cosi-project/runtime/pkg/resource"
	"github.com/cosi-project/runtime/pkg/resource/meta"
	"github.com/cosi-project/runtime/pkg/state"
	"github.com/cosi-project/runtime/pkg/state/impl/inmem"
	"github.com/cosi-project/runtime/pkg/state/protobuf/server"
	"github.com/siderolabs/crypto/x509"
	"github.com/siderolabs/talos/pkg/machinery/api/machine"
	timeapi "github.com/siderolabs/talos/pkg/machinery/api/time"
	clientconfig "github.com/siderolabs/talos/pkg/machinery/client/config"
	"github.com/siderolabs/talos/pkg/machinery/config/generate/secrets"
	"github.com/siderolabs/talos/pkg/machinery/redactable"
	"github.com/siderolabs/talos/pkg/machinery/role"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
)

const talosVersion = "v1.15"

// serve writes controlplane.yaml and the talosconfigs reader, admin and post-quantum to dir. The node has no etcd data.
func serve(dir string) error {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}

	bundle, err := writeFiles(dir, listener.Addr().String())
	if err != nil {
		return err
	}

	creds, err := newServerCredentials(bundle)
	if err != nil {
		return err
	}

	node := nodeConfig{Listen: listener.Addr().String(), Hostname: "cp1", MemberID: "00000000000000ff"}
	resources := newState()

	if err = node.createResources(resources); err != nil {
		return err
	}

	if err = createMoreResources(resources, bundle); err != nil {
		return err
	}

	services := joiningNode{newStubServices(node)}
	grpcServer := grpc.NewServer(grpc.Creds(creds))
	machine.RegisterMachineServiceServer(grpcServer, services)
	timeapi.RegisterTimeServiceServer(grpcServer, services)
	v1alpha1.RegisterStateServer(grpcServer, server.NewState(guardedState{resources}))

	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)

		grpcServer.Stop()
	}()

	fmt.Println(listener.Addr())

	return grpcServer.Serve(listener)
}

func newState() state.State {
	return state.WrapCore(inmem.NewState())
}

func writeFiles(dir, endpoint string) (*secrets.Bundle, error) {
	bundle, provider, err := newControlPlane(talosVersion)
	if err != nil {
		return nil, err
	}

	text, err := provider.Bytes()
	if err != nil {
		return nil, err
	}

	postQuantum, _, err := newControlPlane(talosVersion, secrets.WithPQC(secrets.PKITalos))
	if err != nil {
		return nil, err
	}

	for _, file := range []struct {
		name   string
		issuer *secrets.Bundle
		role   role.Role
	}{{"reader", bundle, role.Reader}, {"admin", bundle, role.Admin}, {"post-quantum", postQuantum, role.Reader}} {
		client, err := file.issuer.GenerateTalosAPIClientCertificate(role.MakeSet(file.role))
		if err != nil {
			return nil, err
		}

		talosconfig := clientconfig.NewConfig("lab", []string{endpoint}, file.issuer.Certs.OS.Crt, client)
		if err = talosconfig.Save(filepath.Join(dir, file.name)); err != nil {
			return nil, err
		}
	}

	return bundle, os.WriteFile(filepath.Join(dir, "controlplane.yaml"), text, 0o600)
}

func newServerCredentials(bundle *secrets.Bundle) (credentials.TransportCredentials, error) {
	authority, err := x509.NewCertificateAuthorityFromCertificateAndKey(bundle.Certs.OS)
	if err != nil {
		return nil, err
	}

	pair, err := x509.NewKeyPair(authority, x509.CommonName("cp1"), x509.IPAddresses([]net.IP{net.IPv4(127, 0, 0, 1)}),
		x509.ExtKeyUsage([]stdx509.ExtKeyUsage{stdx509.ExtKeyUsageServerAuth}))
	if err != nil {
		return nil, err
	}

	clientCAs := stdx509.NewCertPool()
	clientCAs.AddCert(authority.Crt)

	return credentials.NewTLS(&tls.Config{
		Certificates: []tls.Certificate{*pair.Certificate},
		ClientAuth:   tls.RequireAndVerifyClientCert,
		ClientCAs:    clientCAs,
		MinVersion:   tls.VersionTLS13,
	}), nil
}

// joiningNode lists no etcd service, and an API server that has exited.
type joiningNode struct{ *stubServices }

func (n joiningNode) ServiceList(ctx context.Context, req *emptypb.Empty) (*machine.ServiceListResponse, error) {
	response, err := n.stubServices.ServiceList(ctx, req)

	for _, list := range response.GetMessages() {
		list.Services = slices.DeleteFunc(list.Services, func(info *machine.ServiceInfo) bool { return info.Id == "etcd" })
	}

	return response, err
}

func (n joiningNode) Containers(ctx context.Context, req *machine.ContainersRequest) (*machine.ContainersResponse, error) {
	response, err := n.stubServices.Containers(ctx, req)

	for _, list := range response.GetMessages() {
		list.Containers[1].Status = "CONTAINER_EXITED"
	}

	return response, err
}

// guardedState gives out a resource as far as the library's definition of its type allows it for the caller's role.
type guardedState struct{ state.CoreState }

func (s guardedState) Get(ctx context.Context, ptr resource.Pointer, opts ...state.GetOption) (resource.Resource, error) {
	item, err := s.CoreState.Get(ctx, ptr, opts...)
	if err != nil || isAdmin(ctx) || item.(meta.ResourceDefinitionProvider).ResourceDefinition().Sensitivity != meta.Sensitive {
		return item, err
	}

	if mode, _ := redactable.ModeFromIncomingContext(ctx); mode != redactable.ModeAccept || !redactable.IsRedactable(ptr.Type()) {
		return nil, status.Error(codes.PermissionDenied, "not authorized")
	}

	item = item.DeepCopy()
	item.Spec().(redactable.Spec).RedactSecrets(*item.Metadata())

	return item, nil
}

func isAdmin(ctx context.Context) bool {
	caller, _ := peer.FromContext(ctx)

	return slices.Contains(caller.AuthInfo.(credentials.TLSInfo).State.PeerCertificates[0].Subject.Organization, string(role.Admin))
}
