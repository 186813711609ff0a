# Remove a voting etcd member whose machine is gone, or that never started. Only
# an operator can start this playbook.
#
# Use when: the machine will not return. Its member still counts toward quorum,
# and keeps a replacement from joining. Name the node, or the member as `defib
# explain` shows it if it is not in defib.yaml. Requires kubeadm or Talos, and
# an `etcd` credential.
#
# Why it is safe: you declare that the member has failed and type its name. The
# leader must receive nothing from it, and the other members must have quorum
# without it. No data is erased. The removal cannot be undone, so a machine that
# does return must rejoin as a new member.
name: remove-gone-member
when: { finding: etcd-voter-gone, for: 10s }
require: [ voter-gone, etcd-data-sound ]
limits: { per-node: 1 per 6h, per-cluster: 2 per 6h, cooldown: 11m }
steps:
  - remove-member: { deadline: 30s }
verify: { cleared: etcd-quorum-lost, within: 2m, steady-for: 20s }
on-failure: notify
