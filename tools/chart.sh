#!/usr/bin/env bash
# Makes a Helm chart of both overlays of deploy/k8s and of the values and templates in deploy/helm. Needs kubectl.
#
#   tools/chart.sh FOLDER        helm install narthex FOLDER --namespace narthex --create-namespace --set image=…
set -euo pipefail
out=$(realpath -m "$1")
cd "$(dirname "$0")/.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp -r deploy/k8s deploy/mixin "$work"
sed -i -e 's|^# - ../monitors.*|- ../monitors|' -e 's|^- ../without-tls.*|- ../tls|' "$work"/k8s/{single,cluster}/kustomization.yaml
cp -r "$work/k8s/cluster" "$work/k8s/cluster-without-tls"
sed -i 's|^- ../tls.*|- ../without-tls|' "$work/k8s/cluster-without-tls/kustomization.yaml"
image=$(sed -n 's/^  newName: //p' deploy/k8s/pods/kustomization.yaml):$(sed -n 's/^  newTag: //p' deploy/k8s/pods/kustomization.yaml)

# template OVERLAY CONDITION: the manifests with what values set. Each document begins behind a line of `---`. The replicas
# and resources of the manifests become the defaults of values, in files beside the overlay.
template() {
  echo "{{- if $2 }}"
  kubectl kustomize "$work/k8s/$1" | awk -v RS='(^|\n)---\n' -v defaults="$work/$1" '
    function replace(text) { $0 = substr($0, 1, RSTART - 1) text substr($0, RSTART + RLENGTH) }
    /kind: Namespace\n/ { next }
    /kind: ConfigMap\nmetadata:\n  name: narthex\n/ { sub(/data:.*kind: ConfigMap/, "data:\n  prometheus.yml: {{ include \"narthex.config\" . | quote }}\n{{- range $name, $text := .Values.rules }}\n  {{ $name }}: {{ $text | quote }}\n{{- end }}\nkind: ConfigMap") }
    /kind: Secret\n/ { sub(/data:.*kind: Secret/, "data:\n  bucket.yml: {{ .Values.bucket | b64enc }}\nkind: Secret") }
    /name: narthex-monitors\n/ { $0 = "{{- if .Values.monitors }}\n" $0 "\n{{- end }}" }
    # The name of the role or binding, and the role to which a binding refers.
    /\nkind: ClusterRole(Binding)?\n/ { gsub(/(metadata:|kind: ClusterRole)\n  name: [a-z-]+/, "&{{ include \"narthex.suffix\" . }}") }
    /\nkind: (StatefulSet|Deployment)\n/ {
      match($0, /- args:\n +- [a-z]+/); role = substr($0, RSTART, RLENGTH); sub(/.* /, "", role)
      # In the place that the flags of monitors have in the manifests, else at the end.
      flags = "\n{{- include \"narthex.flags\" (list . \"" role "\") }}"
      if (!sub(/(\n +- --kubernetes.monitors[^\n]*)+/, flags)) sub(/- args:(\n +- [^\n]*)+/, "&" flags)
      match($0, /\n        resources:(\n          [^\n]*)+/); resources = substr($0, RSTART, RLENGTH)
      replace("\n        resources: {{ toJson .Values.resources." role " }}")
      sub(/\n +resources:/, "  " role ":", resources); gsub(/\n      /, "\n", resources)
      print resources >(defaults ".resources")
      # Rulers name each other, and one pod is no cluster.
      if (role != "all" && role != "ruler" && match($0, /\n  replicas: [0-9]+/)) {
        print "  " role ":" substr($0, RSTART + 12, RLENGTH - 12) >(defaults ".replicas")
        replace("\n  replicas: {{ .Values.replicas." role " }}")
      }
      if (role != "ruler") sub(/ storage: [0-9A-Za-z]+/, role ~ /^(compactor|store)$/ ? " storage: {{ .Values." role "Storage }}" : " storage: {{ .Values.storage }}")
    }
    { print "---\n" $0 }' | sed -E \
    -e "s|image: $image\$|image: {{ .Values.image }}|" \
    -e 's|^( *)namespace: narthex$|\1namespace: {{ .Release.Namespace }}|' \
    -e 's|(ame: bucket)-[0-9a-z]+$|\1-{{ .Values.bucket \| sha256sum \| trunc 10 }}|' \
    -e 's|secretName: node-tls$|secretName: {{ .Values.tls.secret \| default "node-tls" }}|' \
    -e 's|^( *)accessModes:$|{{- with .Values.storageClass }}\n\1storageClassName: {{ quote . }}\n{{- end }}\n&|' \
    -e 's|(objstore.cache-size=).*$|\1{{ .Values.storeCacheSize }}|' \
    -e 's|(retention.time=)(.*)$|\1{{ .Values.retention.time \| default "\2" }}|' \
    -e 's|(retention.size=).*$|\1{{ include "narthex.retentionSize" . }}|'
  echo "{{- end }}"
}

mkdir -p "$out"
cp -r deploy/helm/templates "$out"
template single "not .Values.cluster" >"$out/templates/single.yaml"
template cluster "and .Values.cluster .Values.tls.enabled" >"$out/templates/cluster.yaml"
template cluster-without-tls "and .Values.cluster (not .Values.tls.enabled)" >"$out/templates/cluster-without-tls.yaml"
cat >"$out/Chart.yaml" <<END
apiVersion: v2
name: narthex
description: A Prometheus that also runs as a cluster
version: $(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)
END
cat >"$out/values.yaml" <<END
# The image that you built.
image: $image
$(cat deploy/helm/values.yaml)
# Pods by role. Ingesters are added in threes, and drained before they are removed.
replicas:
$(cat "$work/cluster.replicas")
resources:
$(cat "$work"/{single,cluster}.resources)

# Where a cluster stores blocks. Each release needs its own bucket or prefix.
bucket: |
$(sed 's/^/  /' deploy/k8s/cluster/bucket.yml)
# Rule files by name. Names end with .rules.yml.
rules:
  narthex.rules.yml: |
$(sed 's/^/    /' deploy/mixin/alerts.yml)
# prometheus.yml
config: |
$(sed 's/^/  /' deploy/k8s/base/prometheus.yml)
END
