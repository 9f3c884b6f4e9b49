# The pre-upgrade hook. REMOVED lists the ingesters that the upgrade removes. OVERRIDE is set if it restarts stateful pods.
# TERMINATING lists the stateful pods that are shutting down. They may still serve, so check-restart counts them as up.
exec 2>&1
narthex --version >/dev/null || exit 1
refuse() { echo "The upgrade is refused, and has changed nothing. $*"; exit 1; }

if ! narthex admin check-restart --help >/dev/null 2>&1; then
  [ -z "$REMOVED" ] || refuse "Verifying a drain needs an image of version 0.8 or newer."
  echo "This image is older than version 0.8, and cannot check the cluster."
  exit 0
fi
if [ -n "$REMOVED" ]; then
  narthex admin check-removal --timeout=15s $REMOVED || refuse "Finish the drain, then retry."
fi
if [ -n "$OVERRIDE" ]; then
  advice="Retry when the cluster is healthy. If this upgrade is the repair, accept a possible outage with $OVERRIDE"
  [ -z "$TERMINATING" ] || refuse "These pods are terminating: $TERMINATING. $advice"
  narthex admin check-restart --timeout=15s --allow-unreplicated || refuse "$advice"
fi
