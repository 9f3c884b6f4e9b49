apiVersion: 1
datasources:
  - name: Narthex
    uid: narthex
    type: prometheus
    access: proxy
    url: http://haproxy:9090
    isDefault: true
  # For dashboards that must work during an outage. A panel that lacks data shows a warning.
  - name: Narthex (partial results)
    uid: narthex-partial
    type: prometheus
    access: proxy
    url: http://haproxy:9090
    jsonData: {customQueryParameters: partial_response=true}
