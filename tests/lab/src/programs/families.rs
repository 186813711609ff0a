//! Which programs the lab builds, from which modules: pinned by version, and by the hashes in each `go.sum`.

use super::conda::CondaEnvironment;

/// Programs that are built together.
pub(super) struct Family {
    pub(super) name: &'static str,
    /// The version that is built.
    pub(super) version: &'static str,
    /// How long a build takes on two cores, in words.
    pub(super) usual: &'static str,
    pub(super) module: &'static str,
    pub(super) sums: &'static str,
    /// The files of a program of our own; none where the modules publish whole programs.
    pub(super) sources: &'static [(&'static str, &'static str)],
    pub(super) flags: &'static str,
    /// Build tags, with commas.
    pub(super) tags: &'static str,
    /// Files of a module that are kept beside the programs, unchanged: the module, the file in it, and its name here.
    pub(super) files: &'static [(&'static str, &'static str, &'static str)],
    pub(super) programs: &'static [Wanted],
    /// What may be taken from where somebody has it; none where only the pinned build will do.
    pub(super) elsewhere: Option<Elsewhere>,
    /// The packages of conda-forge that have these programs, if there are any.
    pub(super) conda: Option<CondaEnvironment>,
}

/// Which versions the lab is written for, and the same in words.
pub(super) struct Elsewhere {
    pub(super) accepts: fn(u32, u32) -> bool,
    pub(super) accepted: &'static str,
}

pub(super) struct Wanted {
    pub(super) name: &'static str,
    pub(super) package: &'static str,
    /// Whether the file may be run where it lies.
    pub(super) runs: bool,
}

impl Wanted {
    const fn program(name: &'static str, package: &'static str) -> Wanted {
        Wanted { name, package, runs: true }
    }
}

const KUBERNETES_FLAGS: &str = "-s -w -X k8s.io/component-base/version.gitVersion=v1.34.4 \
    -X k8s.io/component-base/version.gitMajor=1 -X k8s.io/component-base/version.gitMinor=34";

const CONDA_KUBERNETES: CondaEnvironment = CondaEnvironment {
    name: "kubernetes",
    packages: &["kubernetes-server", "kubernetes-node", "kubernetes-client"],
    version: "1.34.3",
};

/// What every lab needs.
pub(super) const LAB: [Family; 3] = [
    Family {
        name: "etcd",
        version: "3.6.16",
        usual: "a minute",
        module: include_str!("../../programs/etcd/go.mod"),
        sums: include_str!("../../programs/etcd/go.sum"),
        sources: &[],
        flags: "-s -w",
        tags: "",
        files: &[],
        programs: &[Wanted::program("etcd", "go.etcd.io/etcd/server/v3")],
        elsewhere: Some(Elsewhere { accepts: |major, _| major == 3, accepted: "3.x" }),
        conda: None,
    },
    Family {
        name: "Talos's machinery",
        version: "1.13.9",
        usual: "a minute",
        module: include_str!("../../programs/talos/go.mod"),
        sums: include_str!("../../programs/talos/go.sum"),
        sources: &[
            ("ask.go", include_str!("../../programs/talos/ask.go")),
            ("credentials.go", include_str!("../../programs/talos/credentials.go")),
            ("main.go", include_str!("../../programs/talos/main.go")),
            ("node.go", include_str!("../../programs/talos/node.go")),
            ("services.go", include_str!("../../programs/talos/services.go")),
        ],
        flags: "-s -w",
        tags: "",
        files: &[],
        programs: &[Wanted::program("lab-talos", ".")],
        elsewhere: None,
        conda: None,
    },
    Family {
        name: "Kubernetes",
        version: "1.34.4",
        usual: "six minutes",
        module: include_str!("../../programs/kubernetes/go.mod"),
        sums: include_str!("../../programs/kubernetes/go.sum"),
        sources: &[],
        flags: KUBERNETES_FLAGS,
        tags: "",
        files: &[],
        programs: &[
            Wanted::program("kube-apiserver", "k8s.io/kubernetes/cmd/kube-apiserver"),
            Wanted::program("kube-controller-manager", "k8s.io/kubernetes/cmd/kube-controller-manager"),
            Wanted::program("kubelet", "k8s.io/kubernetes/cmd/kubelet"),
        ],
        elsewhere: Some(Elsewhere {
            accepts: |major, minor| major == 1 && (31..=35).contains(&minor),
            accepted: "1.31 to 1.35",
        }),
        conda: Some(CONDA_KUBERNETES),
    },
];

/// What only tests need: programs of others that judge the lab and defib.
pub(super) const JUDGES: [Family; 1] = [Family {
    name: "Talos",
    version: "1.13.9",
    usual: "three minutes",
    module: include_str!("../../programs/talosctl/go.mod"),
    sums: include_str!("../../programs/talosctl/go.sum"),
    sources: &[],
    flags: "-s -w",
    tags: "",
    files: &[],
    programs: &[Wanted::program("talosctl", "github.com/siderolabs/talos/cmd/talosctl")],
    elsewhere: None,
    conda: None,
}];

/// The other programs whose commands defib prints.
pub(super) const CLIENTS: [Family; 3] = [
    Family {
        name: "the clients for Kubernetes",
        version: "1.34.4",
        usual: "two minutes",
        module: include_str!("../../programs/clients/go.mod"),
        sums: include_str!("../../programs/clients/go.sum"),
        sources: &[],
        flags: KUBERNETES_FLAGS,
        tags: "",
        files: &[],
        programs: &[
            Wanted::program("kubectl", "k8s.io/kubernetes/cmd/kubectl"),
            Wanted::program("kubeadm", "k8s.io/kubernetes/cmd/kubeadm"),
        ],
        elsewhere: None,
        conda: Some(CONDA_KUBERNETES),
    },
    Family {
        name: "cri-tools",
        version: "1.34.0",
        usual: "a minute",
        module: include_str!("../../programs/clients/go.mod"),
        sums: include_str!("../../programs/clients/go.sum"),
        sources: &[],
        flags: "-s -w",
        tags: "",
        files: &[],
        programs: &[Wanted::program("crictl", "sigs.k8s.io/cri-tools/cmd/crictl")],
        elsewhere: None,
        conda: None,
    },
    Family {
        name: "the clients for etcd",
        version: "3.6.16",
        usual: "half a minute",
        module: include_str!("../../programs/clients/go.mod"),
        sums: include_str!("../../programs/clients/go.sum"),
        sources: &[],
        flags: "-s -w",
        tags: "",
        files: &[],
        programs: &[
            Wanted::program("etcdctl", "go.etcd.io/etcd/etcdctl/v3"),
            Wanted::program("etcdutl", "go.etcd.io/etcd/etcdutl/v3"),
        ],
        elsewhere: None,
        conda: None,
    },
];

/// What a real node of Talos is made of, beside the programs of every lab.
pub(super) const TALOS: [Family; 2] = [
    Family {
        name: "Talos's machined",
        version: "1.13.9",
        usual: "two minutes",
        module: include_str!("../../programs/machined/go.mod"),
        sums: include_str!("../../programs/machined/go.sum"),
        sources: &[],
        flags: "-s -w",
        tags: "",
        files: &[
            ("github.com/siderolabs/talos", "hack/containerd.toml", "containerd.toml"),
            ("github.com/siderolabs/talos", "hack/cri-containerd.toml", "cri-containerd.toml"),
            ("github.com/siderolabs/talos", "hack/cri-plugin.part", "cri-plugin.part"),
            ("github.com/siderolabs/talos", "hack/nfsmount.conf", "nfsmount.conf"),
            ("github.com/siderolabs/talos/pkg/machinery", "version/os-release", "os-release"),
        ],
        // Outside its container it reboots the machine, also with --help.
        programs: &[Wanted {
            name: "machined",
            package: "github.com/siderolabs/talos/internal/app/machined",
            runs: false,
        }],
        elsewhere: None,
        conda: None,
    },
    Family {
        name: "containerd",
        version: "2.2.4",
        usual: "a minute",
        module: include_str!("../../programs/containerd/go.mod"),
        sums: include_str!("../../programs/containerd/go.sum"),
        sources: &[("main.go", include_str!("../../programs/containerd/main.go"))],
        flags: "-s -w",
        tags: "no_btrfs,no_zfs,no_devmapper",
        files: &[],
        programs: &[
            Wanted::program("containerd", "github.com/containerd/containerd/v2/cmd/containerd"),
            Wanted::program(
                "containerd-shim-runc-v2",
                "github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2",
            ),
            Wanted::program("lab-runc", "."),
        ],
        elsewhere: None,
        conda: None,
    },
];

/// The same for the lab's Proxmox.
pub(super) const OF_PROXMOX: [Family; 1] = [Family {
    name: "go-proxmox",
    version: "0.8.2",
    usual: "half a minute",
    module: include_str!("../../programs/proxmox/go.mod"),
    sums: include_str!("../../programs/proxmox/go.sum"),
    sources: &[("main.go", include_str!("../../programs/proxmox/main.go"))],
    flags: "-s -w",
    tags: "",
    files: &[],
    programs: &[Wanted::program("lab-proxmox", ".")],
    elsewhere: None,
    conda: None,
}];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lab_knows_which_it_takes() {
        let takes = |name: &str, major, minor| {
            let family = LAB.iter().find(|family| family.name == name).unwrap();
            (family.elsewhere.as_ref().unwrap().accepts)(major, minor)
        };
        assert!(takes("etcd", 3, 5) && !takes("etcd", 2, 3));
        assert!(takes("Kubernetes", 1, 31) && !takes("Kubernetes", 1, 36) && !takes("Kubernetes", 2, 34));
    }
}
