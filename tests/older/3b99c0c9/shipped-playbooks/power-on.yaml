# Power on a node that is off.
#
# Use when: the node does not respond, and its fence agent has reported for a
# minute that the power is off, for example after a power failure. Requires
# `fence`, and `talos` or `ssh`.
#
# Why it is safe: nothing is disrupted, so etcd needs no quorum. Somebody may
# have switched the machine off in order to work on it, so an operator must
# start the playbook with `defib recover`. Only a new boot counts as success.
name: power-on
when: { finding: machine-powered-off, for: 1m }
require: [ power-controllable, operator-confirmed ]
limits: { per-node: 2 per 6h, per-cluster: 4 per 6h, cooldown: 16m }
steps:
  - power-on: { deadline: 2m }
verify: { cleared: [ machine-frozen, machine-unreachable ],
          within: 15m, steady-for: 20s }
on-failure: notify
