//! The lab's use of the Linux kernel: namespaces, cgroups, mounts and processes. Uses system commands where they are
//! simpler, and system calls otherwise. Knows nothing about what runs there.

pub(crate) mod cgroup;
pub(crate) mod cgroup_limits;
pub(crate) mod cgroup_usage;
pub(crate) mod container_root;
pub(crate) mod mount;
pub(crate) mod namespace;
pub(crate) mod network;
pub(crate) mod process;
pub(crate) mod shared_libraries;
