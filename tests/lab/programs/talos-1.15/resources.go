package main

import (
	"context"

	"github.com/cosi-project/runtime/pkg/resource"
	"github.com/cosi-project/runtime/pkg/safe"
	"github.com/cosi-project/runtime/pkg/state"
	"github.com/siderolabs/talos/pkg/machinery/config/generate/secrets"
	"github.com/siderolabs/talos/pkg/machinery/config/machine"
	"github.com/siderolabs/talos/pkg/machinery/resources/block"
	"github.com/siderolabs/talos/pkg/machinery/resources/config"
	"github.com/siderolabs/talos/pkg/machinery/resources/etcd"
	"github.com/siderolabs/talos/pkg/machinery/resources/hardware"
	"github.com/siderolabs/talos/pkg/machinery/resources/k8s"
	"github.com/siderolabs/talos/pkg/machinery/resources/network"
	"github.com/siderolabs/talos/pkg/machinery/resources/runtime"
	secretresources "github.com/siderolabs/talos/pkg/machinery/resources/secrets"
	"github.com/siderolabs/talos/pkg/machinery/resources/v1alpha1"
)

type object = map[string]any

// createMoreResources adds every other resource that defib reads, with the values that tests/e2e/talos_library.rs expects.
func createMoreResources(resources state.State, bundle *secrets.Bundle) error {
	ctx := context.Background()

	membership := etcd.NewMembershipStatus()
	*membership.TypedSpec() = etcd.MembershipStatusSpec{Phase: etcd.MembershipPhaseJoining, Error: "the snapshot is damaged"}

	system := hardware.NewSystemInformation(hardware.SystemInformationID)
	system.TypedSpec().UUID = "00000000-0000-4000-8000-0000000001ab"

	volume := block.NewVolumeStatus(block.NamespaceName, "ETCD")
	*volume.TypedSpec() = block.VolumeStatusSpec{Type: block.VolumeTypePartition, Location: "/dev/sda5"}

	directory := block.NewVolumeStatus(block.NamespaceName, "CRI")
	directory.TypedSpec().Type = block.VolumeTypeDirectory

	machineType := config.NewMachineType()
	machineType.SetMachineType(machine.TypeControlPlane)

	service := v1alpha1.NewService("kubelet")
	*service.TypedSpec() = v1alpha1.ServiceSpec{Running: true, Healthy: true}

	nodeIP := k8s.NewNodeIPConfig(k8s.NamespaceName, k8s.KubeletID)
	nodeIP.TypedSpec().ExcludeSubnets = []string{"10.244.0.0/16", "192.0.2.100"}

	command := []any{"kube-apiserver", "--service-account-issuer=https://192.0.2.100:6443"}
	pod := k8s.NewStaticPod(k8s.NamespaceName, k8s.APIServerID)
	pod.TypedSpec().Pod = object{"kind": "Pod", "spec": object{"containers": []any{object{"image": "api:1", "command": command}}}}

	kubernetesRoot := secretresources.NewKubernetesRoot(secretresources.KubernetesRootID)
	kubernetesRoot.TypedSpec().IssuingCA = bundle.Certs.K8s

	etcdRoot := secretresources.NewEtcdRoot(secretresources.EtcdRootID)
	etcdRoot.TypedSpec().EtcdCA = bundle.Certs.Etcd

	etcdSpec := etcd.NewSpec(etcd.NamespaceName, etcd.SpecID)

	for _, item := range []resource.Resource{
		membership, system, volume, directory, machineType, service, nodeIP, pod, kubernetesRoot, etcdRoot, etcdSpec,
		network.NewAddressStatus(network.NamespaceName, "lo/192.0.2.100/32"),
		network.NewNfTablesChain(network.NamespaceName, "ingress"),
		k8s.NewConfigStatus(k8s.ControlPlaneNamespaceName, k8s.ConfigStatusStaticPodID),
		k8s.NewSecretsStatus(k8s.ControlPlaneNamespaceName, k8s.StaticPodSecretsStaticPodID),
		k8s.NewNodeStatus(k8s.NamespaceName, "cp1"),
		runtime.NewWatchdogTimerStatus(runtime.WatchdogTimerConfigID),
	} {
		if err := resources.Create(ctx, item); err != nil {
			return err
		}
	}

	exit := object{"exitCode": 137, "reason": "OOMKilled", "finishedAt": "2027-01-01T00:00:00Z"}
	podStatus := k8s.NewStaticPodStatus(k8s.NamespaceName, "kube-system/kube-apiserver-cp1")

	_, err := safe.StateUpdateWithConflicts(ctx, resources, podStatus.Metadata(), func(status *k8s.StaticPodStatus) error {
		status.TypedSpec().PodStatus = object{"containerStatuses": []any{object{"lastState": object{"terminated": exit}}}}

		return nil
	})

	return err
}
