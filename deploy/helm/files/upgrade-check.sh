# The pre-upgrade hook. REMOVED lists the ingesters that the upgrade removes. OVERRIDE is set if it restarts stateful pods.
# TERMINATING lists the stateful pods that are shutting down. They may still serve, so check-restart counts them as up.
# VOTERS is the StatefulSet of the Raft voters.
exec 2>&1
narthex --version >/dev/null || exit 1
refuse() { echo "The upgrade is rejected, and has changed nothing. $*"; exit 1; }

if [ -n "$REMOVED" ]; then
  narthex admin check-removal --timeout=15s $REMOVED || refuse "Finish the drain, then retry."
fi
[ -n "$OVERRIDE" ] || exit 0

kubectl="kubectl -n $NAMESPACE"
# Helm 4 prints the text as one quoted line, so the commands have no double quotes.
repair="Retry when the cluster is healthy. If this upgrade is the repair:
  1. Repeat this upgrade with --set updateStrategy=OnDelete, which restarts no stateful pod.
  2. Delete the broken pods, and no others:
       $kubectl delete pod POD
  3. Wait until the cluster is healthy:
       $kubectl exec statefulset/$VOTERS -- narthex admin check-restart --wait=10m
  4. Repeat this upgrade with --set updateStrategy=RollingUpdate, which restarts the remaining pods.
To skip the check and accept a possible outage instead, add $OVERRIDE
To read this text again: $kubectl logs job/upgrade-check"
[ -z "$TERMINATING" ] || refuse "These pods are terminating: $TERMINATING. $repair"
narthex admin check-restart --timeout=15s --allow-unreplicated || refuse "$repair"
