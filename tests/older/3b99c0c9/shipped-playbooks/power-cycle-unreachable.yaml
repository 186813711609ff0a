# Power-cycle a node that is powered on but unreachable.
#
# Use when: the node has not responded at all for three minutes, as after a
# kernel panic. Check first that it is not still booting.
# Requires `fence`, and `talos` or `ssh`.
#
# Why it is safe: the checks of a reboot apply. etcd keeps quorum without this
# member, and two independent sources must report the failure. Data that is not
# yet on disk is lost, so an operator must start the playbook with `defib
# recover`. Only a new boot counts as success.
name: power-cycle-unreachable
when: { finding: machine-unreachable, for: 3m }
require: [ power-controllable, operator-confirmed, etcd-data-sound ]
limits: { per-node: 1 per 6h, per-cluster: 2 per 6h, cooldown: 16m }
steps:
  - power-cycle: { deadline: 2m }
verify: { cleared: [ machine-frozen, machine-unreachable ],
          within: 15m, steady-for: 20s }
on-failure: notify
