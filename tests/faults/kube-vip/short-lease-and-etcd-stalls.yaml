summary: With a lease of 5 s, every etcd stalls for 5 s in every 18 s. The holder exits each time.
prepare:
  all: >-
    restore_kube_vip '/vip_leaseduration/ { n; s/15/5/; }; /vip_renewdeadline/ { n; s/10/3/; };
    /vip_retryperiod/ { n; s/2/1/; }'
inject:
  all: |
    echo 'while sleep $((18 - $(date +%s) % 18)); do pkill -STOP -x etcd; sleep 5; pkill -CONT -x etcd; done' \
      > fault.stall
    systemd-run --collect --unit stall -p RuntimeMaxSec=400 sh /root/fault.stall
verify:
  all: systemctl is-active stall
undo:
  all: systemctl stop stall; pkill -CONT -x etcd
cleanup:
  all: restore_kube_vip
expect:
  # In the first seconds of a stall, no member responds and the API servers are still ready.
  state: [unknown, risk, degraded, outage]
  findings: kube-vip-lease-short
# A one-time check can fall between two stalls.
expect-from-check: { state: [well, unknown, risk, degraded, outage] }
steady-for: 60s
actions: move-leader
never-detects: [kube-vip-denied, kube-vip-stuck]
