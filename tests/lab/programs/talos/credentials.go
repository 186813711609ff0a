package main

import (
	stdx509 "crypto/x509"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/siderolabs/crypto/x509"
	"github.com/siderolabs/talos/pkg/machinery/client/config"
	contract "github.com/siderolabs/talos/pkg/machinery/config"
	"github.com/siderolabs/talos/pkg/machinery/config/generate/secrets"
	"github.com/siderolabs/talos/pkg/machinery/role"
	"go.yaml.in/yaml/v4"
)

const (
	// clockSkew is how far certificates are backdated, to tolerate clock differences.
	clockSkew = time.Hour
	// defaultLifetime matches the certificates of Talos clients and of the Kubernetes and etcd servers.
	defaultLifetime = 365 * 24 * time.Hour
	// talosAPILifetime matches the Talos API server certificate, which Talos renews every 12 hours.
	talosAPILifetime = 24 * time.Hour
)

// credentialsRequest is the input of the credentials subcommand. It describes the credentials of one cluster.
type credentialsRequest struct {
	Certificates []certificateSpec `json:"holders"`
	// Talosconfig is the path of the file to write. The first of Contexts becomes its current context.
	Talosconfig string        `json:"talosconfig"`
	Endpoints   []string      `json:"endpoints"`
	Contexts    []contextSpec `json:"contexts"`
}

// contextSpec describes a talosconfig context and the Talos role of its client certificate.
type contextSpec struct {
	Name string `json:"name"`
	Role string `json:"role"`
}

// certificateSpec describes a certificate and its key, which are written to NAME.crt and NAME.key.
type certificateSpec struct {
	Name string `json:"name"`
	// Authority is the signing CA: "talos", "etcd" or "kubernetes".
	Authority    string   `json:"authority"`
	CommonName   string   `json:"common_name"`
	Organization string   `json:"organization"`
	Addresses    []net.IP `json:"addresses"`
	Hosts        []string `json:"hosts"`
	Server       bool     `json:"server"`
	Client       bool     `json:"client"`
}

// generateCredentials writes the credentials of a new cluster to dir. It generates secrets as `talosctl gen config`
// does, and issues certificates as the Talos controllers do.
func generateCredentials(dir string) error {
	var request credentialsRequest
	if err := decodeStdin(&request); err != nil {
		return err
	}

	bundle, err := secrets.NewBundle(secrets.NewFixedClock(time.Now().Add(-clockSkew)), contract.TalosVersionCurrent)
	if err != nil {
		return fmt.Errorf("cannot make the cluster's secrets: %w", err)
	}

	authorities := map[string]*x509.PEMEncodedCertificateAndKey{
		"talos":      bundle.Certs.OS,
		"etcd":       bundle.Certs.Etcd,
		"kubernetes": bundle.Certs.K8s,
	}
	for name, authority := range authorities {
		if err := writeKeyPair(dir, name+"-ca", authority); err != nil {
			return err
		}
	}

	for _, spec := range request.Certificates {
		authority := authorities[spec.Authority]
		if authority == nil {
			return fmt.Errorf("%s: there is no authority %q", spec.Name, spec.Authority)
		}

		pair, err := issueCertificate(authority, spec)
		if err != nil {
			return fmt.Errorf("cannot make certificate %s: %w", spec.Name, err)
		}

		if err := writeKeyPair(dir, spec.Name, pair); err != nil {
			return err
		}
	}

	if err := writeServiceAccountKeys(dir, bundle.Certs.K8sServiceAccount); err != nil {
		return err
	}

	// Use the format of `talosctl gen secrets`, so that `talosctl gen config --with-secrets` can generate more
	// credentials for this cluster.
	secretsYAML, err := yaml.Marshal(bundle)
	if err != nil {
		return err
	}

	if err := writeFile(dir, "secrets.yaml", secretsYAML); err != nil {
		return err
	}

	return writeTalosconfig(request.Talosconfig, bundle, request)
}

// issueCertificate generates a key and a certificate for spec, signed by authority.
func issueCertificate(authority *x509.PEMEncodedCertificateAndKey, spec certificateSpec) (*x509.PEMEncodedCertificateAndKey, error) {
	signer, err := x509.NewCertificateAuthorityFromCertificateAndKey(authority)
	if err != nil {
		return nil, err
	}

	var usages []stdx509.ExtKeyUsage
	if spec.Server {
		usages = append(usages, stdx509.ExtKeyUsageServerAuth)
	}

	if spec.Client {
		usages = append(usages, stdx509.ExtKeyUsageClientAuth)
	}

	validFor := defaultLifetime
	if spec.Authority == "talos" && spec.Server {
		validFor = talosAPILifetime
	}

	options := []x509.Option{
		x509.CommonName(spec.CommonName),
		x509.IPAddresses(spec.Addresses),
		x509.DNSNames(spec.Hosts),
		x509.NotBefore(time.Now().Add(-clockSkew)),
		x509.NotAfter(time.Now().Add(validFor)),
		x509.KeyUsage(stdx509.KeyUsageDigitalSignature),
		x509.ExtKeyUsage(usages),
	}
	if spec.Organization != "" {
		options = append(options, x509.Organization(spec.Organization))
	}

	pair, err := x509.NewKeyPair(signer, options...)
	if err != nil {
		return nil, err
	}

	return x509.NewCertificateAndKeyFromKeyPair(pair), nil
}

// writeServiceAccountKeys writes the key pair with which Kubernetes signs and verifies service account tokens.
func writeServiceAccountKeys(dir string, encoded *x509.PEMEncodedKey) error {
	key, err := encoded.GetKey()
	if err != nil {
		return fmt.Errorf("service-account: %w", err)
	}

	if err := writeFile(dir, "service-account.key", key.GetPrivateKeyPEM()); err != nil {
		return err
	}

	return writeFile(dir, "service-account.pub", key.GetPublicKeyPEM())
}

// writeTalosconfig writes a talosconfig with the requested contexts, each generated as `talosctl gen config` does.
func writeTalosconfig(path string, bundle *secrets.Bundle, request credentialsRequest) error {
	merged := &config.Config{Contexts: map[string]*config.Context{}}

	for _, client := range request.Contexts {
		roles, unknown := role.Parse([]string{client.Role})
		if len(unknown) > 0 {
			return fmt.Errorf("context %s: Talos knows no role %q", client.Name, client.Role)
		}

		pair, err := bundle.GenerateTalosAPIClientCertificate(roles)
		if err != nil {
			return fmt.Errorf("context %s: %w", client.Name, err)
		}

		singleContext := config.NewConfig(client.Name, request.Endpoints, bundle.Certs.OS.Crt, pair)
		merged.Contexts[client.Name] = singleContext.Contexts[client.Name]

		if merged.Context == "" {
			merged.Context = client.Name
		}
	}

	return merged.Save(path)
}

func writeKeyPair(dir, name string, pair *x509.PEMEncodedCertificateAndKey) error {
	if err := writeFile(dir, name+".crt", pair.Crt); err != nil {
		return err
	}

	return writeFile(dir, name+".key", pair.Key)
}

func writeFile(dir, name string, content []byte) error {
	return os.WriteFile(filepath.Join(dir, name), content, 0o600)
}
