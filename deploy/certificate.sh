#!/bin/sh
# Makes one certificate for all nodes of a cluster, and the file for --grpc.config.file. Files that exist stay.
# It does with openssl what `narthex tool certificate` does, for a machine without Narthex.
#
#   deploy/certificate.sh FOLDER        narthex ROLE --grpc.config.file=FOLDER/grpc.yml …
set -eu
umask 077
mkdir -p "${1:?give a folder}"
cd "$1"

# The name narthex-node makes it valid for a node at any address.
if [ ! -e tls.crt ]; then
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 3650 -subj /CN=narthex-node \
    -addext subjectAltName=DNS:narthex-node -addext basicConstraints=critical,CA:FALSE -keyout tls.key -out ca.crt
  cp ca.crt tls.crt
fi
[ -e grpc.yml ] || cat >grpc.yml <<END
tls_server_config:
  cert_file: tls.crt
  key_file: tls.key
  client_auth_type: RequireAndVerifyClientCert
  client_ca_file: ca.crt
END
