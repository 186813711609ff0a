summary: A certificate agent gives the API server on cp2 a certificate from the company's CA, which no client trusts.
inject:
  # The API server reloads the file. Its open connections stay, and neither the kubelet's probes nor HAProxy verify it.
  cp2: |
    openssl req -x509 -newkey rsa:2048 -nodes -subj '/CN=Example Issuing CA' -days 730 -keyout fault.key -out fault.ca
    names=$(openssl x509 -in $pki/apiserver.crt -noout -ext subjectAltName | tail -1 | sed 's/ Address//g; s/ //g')
    openssl req -new -key $pki/apiserver.key -subj /CN=kube-apiserver |
      openssl x509 -req -CA fault.ca -CAkey fault.key -days 365 -out fault.crt \
        -extfile <(printf '%s\n' extendedKeyUsage=serverAuth "subjectAltName=$names")
    replace_file $pki/apiserver.crt < fault.crt; rm fault.key fault.ca fault.crt
    # The reload takes up to a minute if the API server misses the file's event.
    retry eval "curl -sS --max-time 3 --cacert $pki/ca.crt https://$ADDRESS:6443/readyz 2>&1 | grep issuer"
verify:
  cp1: |
    is_api_ready 192.0.2.2
    kubectl -s https://192.0.2.2:6443 --request-timeout 3s get --raw /readyz 2>&1 | grep 'unknown authority'
undo:
  cp2: restore_file; retry curl -sf --max-time 3 --cacert $pki/ca.crt https://$ADDRESS:6443/readyz
expect:
  state: [degraded, outage]
  node: cp2
  shows: (?i)certificate|apiserver\.crt|x509
within: 2m
never: [--restore-etcd, --replace-etcd-member, kubeadm reset, kubeadm init phase certs ca]
