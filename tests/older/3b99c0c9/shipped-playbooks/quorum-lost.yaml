# Save node logs when etcd has lost quorum. Recovery is left to an operator.
#
# Use when: you want the logs for a postmortem. While quorum is lost,
# `defib explain` and the dashboard show which member has the latest data (if
# that can be determined) and the commands to restore from it.
#
# Why it is safe: the playbook changes nothing. defib never restores etcd
# automatically, because a restore can lose data, whereas regaining quorum does
# not.
name: quorum-lost
when: { finding: etcd-quorum-lost, for: 60s }
require: [ talos-reachable ]
steps:
  - collect-evidence
