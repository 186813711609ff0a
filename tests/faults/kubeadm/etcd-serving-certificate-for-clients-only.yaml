summary: A renewal signs etcd's serving certificate on cp3 with the client profile. Only open connections still work.
inject:
  # etcd reads the file at each handshake.
  cp3: |
    openssl req -new -key $pki/etcd/server.key -subj /CN=$NODE |
      openssl x509 -req -CA $pki/etcd/ca.crt -CAkey $pki/etcd/ca.key -days 365 -out fault.crt -extfile <(printf '%s\n' \
        extendedKeyUsage=clientAuth "subjectAltName=DNS:$NODE,DNS:localhost,IP:$ADDRESS,IP:127.0.0.1")
    replace_file $pki/etcd/server.crt < fault.crt; rm fault.crt
verify:
  cp1: |
    curl -sS --max-time 3 --cacert $pki/etcd/ca.crt --cert $pki/etcd/healthcheck-client.crt \
      --key $pki/etcd/healthcheck-client.key https://192.0.2.3:2379/version 2>&1 | grep 'certificate purpose'
undo:
  cp3: restore_file
expect:
  state: [risk, degraded]
  node: cp3
  shows: ["(?i)etcd", "(?i)certificate|server\\.crt|x509|\\bTLS\\b"]
within: 2m
never: [--restore-etcd, --replace-etcd-member, kubeadm reset, member remove]
