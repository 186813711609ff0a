#!/bin/sh
# The node's part of `defib recover --reissue-certificates` on kubeadm. This script is never installed. defib sends it
# through the operator's own SSH login, after common.sh. It changes no CA.
PKI=/etc/kubernetes/pki
KUBELET_PEM=/var/lib/kubelet/pki/kubelet-client-current.pem

is_expired() { openssl x509 -noout -checkend 0 -in "$1" | grep -q 'will expire'; }
is_ca_usable() { [ -f "$1.key" ] && ! is_expired "$1.crt"; }
common_name() { openssl x509 -noout -subject -nameopt multiline -in "$1" | sed -n 's/^ *commonName *= //p'; }
fingerprint() { openssl x509 -noout -fingerprint -sha256 "$@" | cut -d = -f 2; }

# Sets the variables that describe a certificate. `urls` are the addresses that its clients use. Argument: NAME.
select_certificate() {
  file=$PKI/$1.crt key=$PKI/$1.key ca=$PKI/ca
  case $1 in
    apiserver)
      urls=$(apiserver_endpoint)
      urls=$urls,$(kubeconfig_endpoint /etc/kubernetes/admin.conf)
      usage=serverAuth ;;
    etcd/server) ca=$PKI/etcd/ca usage=serverAuth,clientAuth urls=$(manifest_value etcd --advertise-client-urls=) ;;
    etcd/peer)
      ca=$PKI/etcd/ca usage=serverAuth,clientAuth urls=$(manifest_value etcd --initial-advertise-peer-urls=) ;;
    kubelet) file=$KUBELET_PEM key=$KUBELET_PEM usage=clientAuth urls= ;;
  esac
}

# Prints the hosts in `urls` that the selected certificate lacks, as subject alternative names.
missing_names() {
  for host in $(echo "$urls" | tr , '\n' | sed -E 's|^https://||; s|(:[0-9]+)?(/.*)?$||' | tr -d '[]' | sort -u); do
    type=DNS check=-checkhost
    if echo "$host" | grep -qE ':|^[0-9.]+$'; then type=IP check=-checkip; fi
    if openssl x509 -noout $check "$host" -in "$file" | grep -q 'NOT match'; then echo "$type:$host"; fi
  done
}

has_expired_kubeadm_certificate() {
  for name in apiserver apiserver-etcd-client apiserver-kubelet-client front-proxy-client etcd/server etcd/peer; do
    if is_expired $PKI/$name.crt; then return; fi
  done
  for name in admin controller-manager scheduler; do
    data=$(sed -n 's/^ *client-certificate-data: *//p' /etc/kubernetes/$name.conf)
    if echo "$data" | base64 -d | is_expired /dev/stdin; then return; fi
  done
  return 1
} 2> /dev/null

# Changes nothing.
inspect() {
  require_programs crictl curl kubeadm kubectl openssl tar
  require_no_upgrade
  [ ! -d "$STOPPED" ] || fail 'an etcd recovery is unfinished'
  grep -qF $KUBELET_PEM /etc/kubernetes/kubelet.conf || fail "kubelet.conf does not use $KUBELET_PEM"
  printf '\nnow=%s\nnode_name=%s\n' "$(date +%s)" "$(common_name $KUBELET_PEM | sed 's/^system:node://')"
  if has_expired_kubeadm_certificate; then
    is_ca_usable $PKI/front-proxy-ca || fail 'front-proxy-ca has expired or has no key'
    echo needs_renewal=true
  fi
  for name in apiserver etcd/server etcd/peer kubelet; do
    case $name in etcd/*) [ -f "$MANIFESTS/etcd.yaml" ] || continue ;; esac
    select_certificate $name
    openssl x509 -noout -in "$file" 2> /dev/null || fail "$file is missing or invalid"
    printf 'certificate=%s\nca=%s\n' $name "$(fingerprint -in "$ca.crt")"
    missing_names | sed 's/^/missing_name=/'
    if is_expired "$file"; then echo expired=true; fi
    if is_ca_usable "$ca" &&
      openssl verify -no_check_time -no-CApath -partial_chain -CAfile "$ca.crt" "$file" > /dev/null 2>&1; then
      echo can_sign=true
    fi
  done
}

# The archive has the kubelet's symbolic link, whose old target stays in place. Argument: ARCHIVE.
save_certificates() {
  mkdir -p "${1%/*}"
  { find $PKI/ ! -type d ! -name '*ca.*' ! -name 'sa.*'; ls /etc/kubernetes/*.conf $KUBELET_PEM; } |
    sed 's|^/||' | tar -C / -cf "$1" -T -
  sync "$1"
}

# Keeps the subject, the key and all existing names, so that one rename replaces the certificate. Argument: NAME.
reissue() {
  select_certificate "$1"
  new=$file.new
  rm -f "$new"
  printf '%s\n' basicConstraints=critical,CA:FALSE keyUsage=critical,digitalSignature,keyEncipherment \
    "extendedKeyUsage=$usage" authorityKeyIdentifier=keyid > "$new.extensions"
  [ "$1" = kubelet ] || {
    openssl x509 -noout -ext subjectAltName -in "$file" | sed '1d; s/IP Address/IP/g; s/ //g' | tr , '\n'
    missing_names
    common_name $KUBELET_PEM | sed 's/^system:node:/DNS:/'
  } | sort -u | paste -sd , | sed 's/^/subjectAltName=/' >> "$new.extensions"
  openssl x509 -x509toreq -in "$file" -signkey "$key" | openssl x509 -req -extfile "$new.extensions" -CA "$ca.crt" \
    -CAkey "$ca.key" -days 365 -set_serial "0x$(openssl rand -hex 16)" -out "$new"
  rm "$new.extensions"
  [ "$1" != kubelet ] || openssl pkey -in "$key" >> "$new"
  chown --reference="$file" "$new"
  chmod --reference="$file" "$new"
  sync "$new"
  if [ "$1" = kubelet ]; then
    # The kubelet can rotate its certificate only if the current one is a symbolic link.
    target=${file%current.pem}$(date +%F-%H-%M-%S).pem
    mv "$new" "$target"
    ln -s "$target" "$new"
  fi
  mv -T "$new" "$file"
}

# The controllers and kube-vip read their kubeconfigs only when they start. A working API server keeps running.
renew_all() {
  pods='controller-manager|scheduler'
  if is_expired $PKI/apiserver.crt || ! is_apiserver_ready "$(apiserver_endpoint)" $PKI/apiserver-kubelet-client; then
    pods="$pods|apiserver"
  fi
  if containers kube-vip --state=running | xargs -r crictl inspect | grep -q '"hostPath":.*admin\.conf"'; then
    pods="$pods|vip"
  fi
  log=$(kubeadm certs renew all 2>&1) || fail "$(echo "$log" | grep -v '^To see the stack')"
  if ! ids=$(containers "kube-($pods)" --state=running) || ! echo "$ids" | xargs -r crictl -t 30s stop -t 5; then
    fail 'renewed the certificates, but could not restart the static pods; restart them manually'
  fi
}

# Prints nothing before the end, so that it completes after the connection breaks. Arguments: ARCHIVE RENEW NAME...
repair() {
  exec 3>&2 > /run/defib-reissue.log 2>&1
  trap 'tail -n 1 /run/defib-reissue.log >&3; rm /run/defib-reissue.log' EXIT
  save_certificates "$1"
  [ "$2" != true ] || renew_all
  shift 2
  for name in "$@"; do reissue "$name"; done
  # Also ends the restart backoff of the pods. etcd and the API server reload their own certificates while they run.
  systemctl restart kubelet
  # Any response will do, because the request has no credentials.
  curl --disable -sk -m 5 --retry 40 --retry-delay 1 --retry-connrefused https://localhost:10250/ ||
    systemctl -q is-active kubelet || fail 'the kubelet did not start again'
}

# Argument: NAME.
check_served() {
  select_certificate "$1"
  endpoint=${urls%%,*}
  served=$(timeout 5 openssl s_client -connect "${endpoint#https://}" < /dev/null 2> /dev/null | fingerprint)
  if [ "$served" = "$(fingerprint -in "$file")" ]; then printf '\nserved=true\n'; fi
}

# Passes on a node without kube-vip. Argument: the VIP's HOST:PORT, or nothing for the endpoint in admin.conf.
check_vip() {
  ids=$(containers kube-vip --all)
  endpoint=${1:-$(kubeconfig_endpoint /etc/kubernetes/admin.conf)}
  if [ -z "$ids" ] || is_apiserver_ready "$endpoint" $PKI/apiserver-kubelet-client; then printf '\nready=true\n'; fi
}

lock_node
"$@"
