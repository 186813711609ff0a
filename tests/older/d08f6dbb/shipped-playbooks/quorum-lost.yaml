# Save logs of the machines when etcd has lost quorum. The recovery itself is up
# to you.
#
# Helps when: somebody asks a day later what was in the logs. While quorum is
# lost, `defib explain` and the dashboard show which member has the newest data,
# if that is certain, and the commands to restore from it.
#
# Safe because: it changes nothing. defib never restores etcd by itself: a
# quorum that comes back has lost no data, and a restored copy may have.
name: quorum-lost
when: { finding: etcd-quorum-lost, for: 60s }
require: [ talos-reachable ]
steps:
  - collect-evidence
