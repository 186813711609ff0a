//! The binaries that the lab builds and their Go modules, pinned by version and by the hashes in each `go.sum`.

use super::conda::CondaEnvironment;

/// Binaries that are built together.
pub(super) struct BinaryGroup {
    pub(super) name: &'static str,
    /// The version that is built.
    pub(super) version: &'static str,
    /// The typical build time on two cores, for display.
    pub(super) typical_build_duration: &'static str,
    pub(super) go_mod: &'static str,
    pub(super) go_sum: &'static str,
    /// The name and content of each source file of the lab's own binary. Empty if the modules provide complete
    /// binaries.
    pub(super) lab_go_source_files: &'static [(&'static str, &'static str)],
    /// The Go release that builds it, if the installed one may be too old. Go fetches it as a module.
    pub(super) go_toolchain: Option<&'static str>,
    pub(super) ldflags: &'static str,
    /// Comma-separated build tags.
    pub(super) build_tags: &'static str,
    /// Module files that are copied unchanged next to the binaries: the module, the path in it, and the local name.
    pub(super) go_module_files_to_copy: &'static [(&'static str, &'static str, &'static str)],
    pub(super) binaries: &'static [BinarySpec],
    /// The acceptable versions of preinstalled binaries, or `None` if only the pinned build is allowed.
    pub(super) accepted_preinstalled_versions: Option<SupportedVersions>,
    /// The conda-forge packages that contain these binaries, if any.
    pub(super) conda_environment: Option<CondaEnvironment<'static>>,
}

/// The versions that the lab supports, as a predicate and as text.
pub(super) struct SupportedVersions {
    pub(super) accepts_major_minor: fn(u32, u32) -> bool,
    pub(super) description: &'static str,
}

pub(super) struct BinarySpec {
    pub(super) name: &'static str,
    pub(super) go_package: &'static str,
    /// If `false`, the cached file is not made executable.
    pub(super) is_safe_outside_container: bool,
}

impl BinarySpec {
    const fn new(name: &'static str, go_package: &'static str) -> BinarySpec {
        BinarySpec { name, go_package, is_safe_outside_container: true }
    }
}

/// The usual build settings. Every group must set the first six fields itself.
const GROUP_DEFAULTS: BinaryGroup = BinaryGroup {
    name: "",
    version: "",
    typical_build_duration: "",
    go_mod: "",
    go_sum: "",
    binaries: &[],
    lab_go_source_files: &[],
    go_toolchain: None,
    ldflags: "-s -w",
    build_tags: "",
    go_module_files_to_copy: &[],
    accepted_preinstalled_versions: None,
    conda_environment: None,
};

const KUBERNETES_LDFLAGS: &str = "-s -w -X k8s.io/component-base/version.gitVersion=v1.34.4 \
    -X k8s.io/component-base/version.gitMajor=1 -X k8s.io/component-base/version.gitMinor=34";

pub(super) const CONDA_KUBERNETES: CondaEnvironment<'static> = CondaEnvironment {
    name: "kubernetes",
    packages: &["kubernetes-server", "kubernetes-node", "kubernetes-client"],
    version: "1.34.3",
};

/// The binaries that every lab needs.
pub(super) const CONTROL_PLANE_BINARIES: [BinaryGroup; 3] = [
    BinaryGroup {
        name: "etcd",
        version: "3.6.16",
        typical_build_duration: "a minute",
        go_mod: include_str!("../../programs/etcd/go.mod"),
        go_sum: include_str!("../../programs/etcd/go.sum"),
        binaries: &[BinarySpec::new("etcd", "go.etcd.io/etcd/server/v3")],
        accepted_preinstalled_versions: Some(SupportedVersions {
            accepts_major_minor: |major, _| major == 3,
            description: "3.x",
        }),
        ..GROUP_DEFAULTS
    },
    BinaryGroup {
        name: "Talos's machinery",
        version: "1.13.9",
        typical_build_duration: "a minute",
        go_mod: include_str!("../../programs/talos/go.mod"),
        go_sum: include_str!("../../programs/talos/go.sum"),
        lab_go_source_files: &[
            ("ask.go", include_str!("../../programs/talos/ask.go")),
            ("credentials.go", include_str!("../../programs/talos/credentials.go")),
            ("main.go", include_str!("../../programs/talos/main.go")),
            ("node.go", include_str!("../../programs/talos/node.go")),
            ("services.go", include_str!("../../programs/talos/services.go")),
        ],
        binaries: &[BinarySpec::new("lab-talos", ".")],
        ..GROUP_DEFAULTS
    },
    BinaryGroup {
        name: "Kubernetes",
        version: "1.34.4",
        typical_build_duration: "six minutes",
        go_mod: include_str!("../../programs/kubernetes/go.mod"),
        go_sum: include_str!("../../programs/kubernetes/go.sum"),
        ldflags: KUBERNETES_LDFLAGS,
        binaries: &[
            BinarySpec::new("kube-apiserver", "k8s.io/kubernetes/cmd/kube-apiserver"),
            BinarySpec::new("kube-controller-manager", "k8s.io/kubernetes/cmd/kube-controller-manager"),
            BinarySpec::new("kubelet", "k8s.io/kubernetes/cmd/kubelet"),
        ],
        accepted_preinstalled_versions: Some(SupportedVersions {
            accepts_major_minor: |major, minor| major == 1 && (31..=35).contains(&minor),
            description: "1.31 to 1.35",
        }),
        conda_environment: Some(CONDA_KUBERNETES),
        ..GROUP_DEFAULTS
    },
];

/// The minor versions of etcd before and after that of every lab.
pub(super) const OTHER_ETCD_BINARIES: [BinaryGroup; 2] = [
    BinaryGroup {
        name: "etcd",
        version: "3.5.36",
        typical_build_duration: "a minute",
        go_mod: include_str!("../../programs/etcd-3.5/go.mod"),
        go_sum: include_str!("../../programs/etcd-3.5/go.sum"),
        binaries: &[BinarySpec::new("etcd", "go.etcd.io/etcd/server/v3")],
        ..GROUP_DEFAULTS
    },
    BinaryGroup {
        name: "etcd",
        version: "3.7.4",
        typical_build_duration: "a minute",
        go_mod: include_str!("../../programs/etcd-3.7/go.mod"),
        go_sum: include_str!("../../programs/etcd-3.7/go.sum"),
        binaries: &[BinarySpec::new("etcd", "go.etcd.io/etcd/server/v3")],
        ..GROUP_DEFAULTS
    },
];

/// Replace those of the same names in a kubeadm lab of the first one's version, which conda-forge does not have.
pub(super) const NEWEST_KUBEADM_BINARIES: [BinaryGroup; 2] = [
    BinaryGroup {
        name: "Kubernetes",
        version: "1.37.2",
        typical_build_duration: "six minutes",
        go_mod: include_str!("../../programs/kubernetes-1.37/go.mod"),
        go_sum: include_str!("../../programs/kubernetes-1.37/go.sum"),
        ldflags: "-s -w -X k8s.io/component-base/version.gitVersion=v1.37.2 \
            -X k8s.io/component-base/version.gitMajor=1 -X k8s.io/component-base/version.gitMinor=37",
        binaries: &[
            BinarySpec::new("kube-apiserver", "k8s.io/kubernetes/cmd/kube-apiserver"),
            BinarySpec::new("kube-controller-manager", "k8s.io/kubernetes/cmd/kube-controller-manager"),
            BinarySpec::new("kube-scheduler", "k8s.io/kubernetes/cmd/kube-scheduler"),
            BinarySpec::new("kubelet", "k8s.io/kubernetes/cmd/kubelet"),
            BinarySpec::new("kubeadm", "k8s.io/kubernetes/cmd/kubeadm"),
            BinarySpec::new("kubectl", "k8s.io/kubernetes/cmd/kubectl"),
        ],
        ..GROUP_DEFAULTS
    },
    BinaryGroup {
        name: "etcd and its clients",
        version: "3.7.4",
        typical_build_duration: "a minute",
        go_mod: include_str!("../../programs/etcd-3.7/go.mod"),
        go_sum: include_str!("../../programs/etcd-3.7/go.sum"),
        binaries: &[
            BinarySpec::new("etcd", "go.etcd.io/etcd/server/v3"),
            BinarySpec::new("etcdctl", "go.etcd.io/etcd/etcdctl/v3"),
            BinarySpec::new("etcdutl", "go.etcd.io/etcd/etcdutl/v3"),
        ],
        ..GROUP_DEFAULTS
    },
];

pub(super) const NEWEST_TALOS_LIBRARY: [BinaryGroup; 1] = [BinaryGroup {
    name: "Talos's machinery",
    version: "1.15.0",
    typical_build_duration: "two minutes",
    go_mod: include_str!("../../programs/talos-1.15/go.mod"),
    go_sum: include_str!("../../programs/talos-1.15/go.sum"),
    lab_go_source_files: &[
        ("main.go", include_str!("../../programs/talos-1.15/main.go")),
        ("resources.go", include_str!("../../programs/talos-1.15/resources.go")),
        ("serve.go", include_str!("../../programs/talos-1.15/serve.go")),
        ("node.go", include_str!("../../programs/talos/node.go")),
        ("services.go", include_str!("../../programs/talos/services.go")),
    ],
    go_toolchain: Some("go1.27.3"),
    binaries: &[BinarySpec::new("lab-talos-1.15", ".")],
    ..GROUP_DEFAULTS
}];

/// Without cgo, kine uses a translation of SQLite to Go.
pub(super) const KINE_BINARIES: [BinaryGroup; 1] = [BinaryGroup {
    name: "kine",
    version: "0.17.6",
    typical_build_duration: "a minute",
    go_mod: include_str!("../../programs/kine/go.mod"),
    go_sum: include_str!("../../programs/kine/go.sum"),
    binaries: &[BinarySpec::new("kine", "github.com/k3s-io/kine")],
    ..GROUP_DEFAULTS
}];

/// Third-party binaries that only tests use, to verify the lab and defib.
pub(super) const TALOSCTL_BINARIES: [BinaryGroup; 1] = [BinaryGroup {
    name: "Talos",
    version: "1.13.9",
    typical_build_duration: "three minutes",
    go_mod: include_str!("../../programs/talosctl/go.mod"),
    go_sum: include_str!("../../programs/talosctl/go.sum"),
    binaries: &[BinarySpec::new("talosctl", "github.com/siderolabs/talos/cmd/talosctl")],
    ..GROUP_DEFAULTS
}];

/// The other tools whose commands defib prints.
pub(super) const KUBERNETES_AND_ETCD_CLIS: [BinaryGroup; 3] = [
    BinaryGroup {
        name: "the clients for Kubernetes",
        version: "1.34.4",
        typical_build_duration: "two minutes",
        go_mod: include_str!("../../programs/clients/go.mod"),
        go_sum: include_str!("../../programs/clients/go.sum"),
        ldflags: KUBERNETES_LDFLAGS,
        binaries: &[
            BinarySpec::new("kubectl", "k8s.io/kubernetes/cmd/kubectl"),
            BinarySpec::new("kubeadm", "k8s.io/kubernetes/cmd/kubeadm"),
        ],
        conda_environment: Some(CONDA_KUBERNETES),
        ..GROUP_DEFAULTS
    },
    BinaryGroup {
        name: "cri-tools",
        version: "1.34.0",
        typical_build_duration: "a minute",
        go_mod: include_str!("../../programs/clients/go.mod"),
        go_sum: include_str!("../../programs/clients/go.sum"),
        binaries: &[BinarySpec::new("crictl", "sigs.k8s.io/cri-tools/cmd/crictl")],
        ..GROUP_DEFAULTS
    },
    BinaryGroup {
        name: "the clients for etcd",
        version: "3.6.16",
        typical_build_duration: "half a minute",
        go_mod: include_str!("../../programs/clients/go.mod"),
        go_sum: include_str!("../../programs/clients/go.sum"),
        binaries: &[
            BinarySpec::new("etcdctl", "go.etcd.io/etcd/etcdctl/v3"),
            BinarySpec::new("etcdutl", "go.etcd.io/etcd/etcdutl/v3"),
        ],
        ..GROUP_DEFAULTS
    },
];

/// Helm, which installs the chart in `deploy/helm`.
pub(super) const HELM_BINARIES: [BinaryGroup; 1] = [BinaryGroup {
    name: "Helm",
    version: "4.2.0",
    typical_build_duration: "two minutes",
    go_mod: include_str!("../../programs/helm/go.mod"),
    go_sum: include_str!("../../programs/helm/go.sum"),
    binaries: &[BinarySpec::new("helm", "helm.sh/helm/v4/cmd/helm")],
    conda_environment: Some(CondaEnvironment { name: "helm", packages: &["kubernetes-helm"], version: "4.2.0" }),
    ..GROUP_DEFAULTS
}];

/// Only a kubeadm lab runs a scheduler.
pub(super) const SCHEDULER_BINARIES: [BinaryGroup; 1] = [BinaryGroup {
    name: "the scheduler of Kubernetes",
    version: "1.34.4",
    typical_build_duration: "a minute",
    go_mod: include_str!("../../programs/kubernetes/go.mod"),
    go_sum: include_str!("../../programs/kubernetes/go.sum"),
    ldflags: KUBERNETES_LDFLAGS,
    binaries: &[BinarySpec::new("kube-scheduler", "k8s.io/kubernetes/cmd/kube-scheduler")],
    conda_environment: Some(CONDA_KUBERNETES),
    ..GROUP_DEFAULTS
}];

/// The binaries of a real Talos node, in addition to those of every lab.
pub(super) const TALOS_NODE_BINARIES: [BinaryGroup; 2] = [
    BinaryGroup {
        name: "Talos's machined",
        version: "1.13.9",
        typical_build_duration: "two minutes",
        go_mod: include_str!("../../programs/machined/go.mod"),
        go_sum: include_str!("../../programs/machined/go.sum"),
        go_module_files_to_copy: &[
            ("github.com/siderolabs/talos", "hack/containerd.toml", "containerd.toml"),
            ("github.com/siderolabs/talos", "hack/cri-containerd.toml", "cri-containerd.toml"),
            ("github.com/siderolabs/talos", "hack/cri-plugin.part", "cri-plugin.part"),
            ("github.com/siderolabs/talos", "hack/nfsmount.conf", "nfsmount.conf"),
            ("github.com/siderolabs/talos/pkg/machinery", "version/os-release", "os-release"),
        ],
        // Outside its container, machined reboots the machine, even with --help.
        binaries: &[BinarySpec {
            name: "machined",
            go_package: "github.com/siderolabs/talos/internal/app/machined",
            is_safe_outside_container: false,
        }],
        ..GROUP_DEFAULTS
    },
    BinaryGroup {
        name: "containerd",
        version: "2.2.4",
        typical_build_duration: "a minute",
        go_mod: include_str!("../../programs/containerd/go.mod"),
        go_sum: include_str!("../../programs/containerd/go.sum"),
        lab_go_source_files: &[("main.go", include_str!("../../programs/containerd/main.go"))],
        build_tags: "no_btrfs,no_zfs,no_devmapper",
        binaries: &[
            BinarySpec::new("containerd", "github.com/containerd/containerd/v2/cmd/containerd"),
            BinarySpec::new(
                "containerd-shim-runc-v2",
                "github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2",
            ),
            BinarySpec::new("lab-runc", "."),
        ],
        ..GROUP_DEFAULTS
    },
];

/// A third-party client that verifies the lab's Proxmox.
pub(super) const PROXMOX_CLIENT_BINARIES: [BinaryGroup; 1] = [BinaryGroup {
    name: "go-proxmox",
    version: "0.8.2",
    typical_build_duration: "half a minute",
    go_mod: include_str!("../../programs/proxmox/go.mod"),
    go_sum: include_str!("../../programs/proxmox/go.sum"),
    lab_go_source_files: &[("main.go", include_str!("../../programs/proxmox/main.go"))],
    binaries: &[BinarySpec::new("lab-proxmox", ".")],
    ..GROUP_DEFAULTS
}];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_supported_versions() {
        let is_supported = |name: &str, major, minor| {
            let group = CONTROL_PLANE_BINARIES.iter().find(|group| group.name == name).unwrap();
            (group.accepted_preinstalled_versions.as_ref().unwrap().accepts_major_minor)(major, minor)
        };
        assert!(is_supported("etcd", 3, 5) && !is_supported("etcd", 2, 3));
        assert!(
            is_supported("Kubernetes", 1, 31)
                && !is_supported("Kubernetes", 1, 36)
                && !is_supported("Kubernetes", 2, 34)
        );
    }
}
