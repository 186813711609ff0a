#!/bin/sh
# Signs defib's etcd client certificate on a node, so that the CA key stays there. Prints the CA certificate and the new
# certificate. `defib node install --etcd` fills in the CA's path and the request.
set -eu
ca='@CA@.crt' key='@CA@.key'
# kubespray runs etcd as a service, with its own CA.
kubespray_ca=/etc/ssl/etcd/ssl/ca
[ -f $ca ] || [ ! -f $kubespray_ca.pem ] || ca=$kubespray_ca.pem key=$kubespray_ca-key.pem
dir=$(mktemp -d)
trap 'rm -r "$dir"' EXIT

echo '@REQUEST@' > "$dir/request"
printf 'keyUsage=critical,digitalSignature\nextendedKeyUsage=clientAuth\n' > "$dir/extensions"
openssl x509 -in $ca
openssl x509 -req -in "$dir/request" -extfile "$dir/extensions" -CA $ca -CAkey $key -days 365 \
  -set_serial "0x$(openssl rand -hex 16)"
