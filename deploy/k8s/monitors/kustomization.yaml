# Takes jobs and rules from ServiceMonitor, PodMonitor, Probe, ScrapeConfig and PrometheusRule objects.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [access.yaml]
patches:
- target: {kind: StatefulSet|Deployment, name: narthex|ruler|scraper}
  patch: |
    - {op: add, path: /spec/template/spec/containers/0/args/-, value: --kubernetes.monitors}
    # Objects of these namespaces may have local files sent anywhere. Add others that you trust, separated by commas.
    - {op: add, path: /spec/template/spec/containers/0/args/-, value: "--kubernetes.monitors.file-namespaces=$(NAMESPACE)"}
