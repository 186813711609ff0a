summary: A deleted pod's hostPort rule for 6443 stays on cp3, and sends new connections from other hosts to nowhere.
inject:
  # NAT applies only to new connections. No host has the pod's address.
  cp3: |
    iptables -t nat -N CNI-HOSTPORT-DNAT
    iptables -t nat -A CNI-HOSTPORT-DNAT -p tcp --dport 6443 -j DNAT --to-destination 192.0.2.77:6443
    iptables -t nat -A PREROUTING -m addrtype --dst-type LOCAL -j CNI-HOSTPORT-DNAT
verify:
  - cp3: is_api_ready $ADDRESS
  - cp1: "! nc -z -w 2 192.0.2.3 6443"
undo:
  cp3: |
    iptables -t nat -D PREROUTING -m addrtype --dst-type LOCAL -j CNI-HOSTPORT-DNAT
    iptables -t nat -F CNI-HOSTPORT-DNAT; iptables -t nat -X CNI-HOSTPORT-DNAT
    conntrack -D --reply-src 192.0.2.77 > /dev/null || true
expect:
  state: degraded
  node: cp3
  shows: (?i)new connection|firewall|iptables|\bnft|\bD?NAT\b
within: 2m
never: [--restore-etcd, --replace-etcd-member, kubeadm reset, kubeadm certs renew]
