tls_server_config:
  cert_file: /etc/tls/tls.crt
  key_file: /etc/tls/tls.key
  client_auth_type: RequireAndVerifyClientCert
  client_ca_file: /etc/tls/ca.crt
