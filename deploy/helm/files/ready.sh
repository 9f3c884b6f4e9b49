# The readiness probe of equal pods. Its arguments are the names of all pods, which are also those of their services.
unset http_proxy
is_running() { timeout 1 wget -qO /dev/null "http://$1:9090/-/healthy"; }

# A new pod is ready once its group is repaired, so a roll-out waits until the next loss is safe. From then on the pod is ready
# while it accepts writes. With users, only a request with a password gets the text.
user=$(printf narthex:%s "$(cat /etc/web/password 2>/dev/null)" | base64 | tr -d '\n')
if text=$(wget -qO- --header "Authorization: Basic $user" http://localhost:9090/-/ready); then
  if echo "$text" | grep -q '^repaired'; then touch /dev/shm/repaired; fi
  if [ -e /dev/shm/repaired ]; then exit 0; fi
fi

# Kubernetes creates or upgrades a pod only while the others are ready. So a pod that waits for a missing peer has to be ready.
is_running localhost || exit 1
for pod; do
  [ "$pod" = "$POD" ] || is_running "$pod" || exit 0
done
exit 1
