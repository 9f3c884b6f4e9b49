# Creates Garage's layout, key and bucket through its admin API, unless they exist. Garage's own image has no shell.
unset http_proxy
trap exit TERM

# call ENDPOINT [BODY]
call() { wget -qO- --header "Authorization: Bearer $GARAGE_ADMIN_TOKEN" ${2:+--post-data "$2"} "http://127.0.0.1:3903/v2/$1"; }
first_id() { grep -oE '[0-9a-f]{64}' | head -n 1 | grep .; }

set_up() {
  node=$(call GetClusterStatus | first_id) || return
  if call GetClusterLayout | grep -qE '"version": *0'; then
    # The capacity is only a weight among nodes.
    call UpdateClusterLayout '{"roles": [{"id": "'"$node"'", "zone": "trial", "capacity": 1000000000, "tags": []}]}' || return
    call ApplyClusterLayout '{"version": 1}' || return
  fi
  call ListKeys | grep -q "$ACCESS_KEY" || call ImportKey '{"accessKeyId": "'"$ACCESS_KEY"'", "secretAccessKey": "'"$SECRET_KEY"'"}' || return
  bucket=$({ call 'GetBucketInfo?globalAlias=metrics' 2>/dev/null || call CreateBucket '{"globalAlias": "metrics"}'; } | first_id) || return
  call AllowBucketKey '{"bucketId": "'"$bucket"'", "accessKeyId": "'"$ACCESS_KEY"'", "permissions": {"read": true, "write": true}}'
}

until set_up >/dev/null; do sleep 1; done
echo "The bucket is ready."
touch /dev/shm/ready
while :; do sleep 86400 & wait; done
