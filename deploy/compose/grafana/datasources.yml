apiVersion: 1
datasources:
  - name: Narthex
    uid: narthex
    type: prometheus
    access: proxy
    url: http://haproxy:9090
    isDefault: true
