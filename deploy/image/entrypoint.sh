#!/bin/sh
# The entry point of the image.
#
# Flags without a role are a command line of Prometheus: like the image prom/prometheus, it runs as the user nobody and keeps
# its data in /prometheus. `narthex ROLE …` runs as nobody in /, with its data in /data. `tool` and `admin` keep their user.
set -e

# The groups of `group_add` stay.
nobody="--reuid=65534 --regid=65534 --groups=$(id -G | tr ' ' '\n' | sed 's/^0$/65534/' | paste -sd,)"
warn() { echo "narthex: warning: $*" >&2; }
can_switch() { setpriv $nobody "$@" true 2>/dev/null; }

# Prints the arguments one on a line, with the lines of each @FILE in its place.
expand() {
  for argument; do
    case $argument in
      @*) cat "${argument#@}" 2>/dev/null || true; echo ;;
      *) printf '%s\n' "$argument" ;;
    esac
  done
}

data_directory() {
  expand "$@" | awk '
    { sub(/^[ \t]+/, ""); sub(/[ \t\r]+$/, "") }
    is_next { given = $0; is_next = 0; next }
    /^--agent$/ { suffix = "-agent" }
    /^--storage\.(tsdb\.|agent\.)?path$/ { is_next = 1 }
    sub(/^--storage\.(tsdb\.|agent\.)?path[= ]/, "") { given = $0 }
    END { print (given != "" ? given : "data" suffix) }'
}

# Prints the first file below the data directory $1 or a mount that the user 65534 cannot read, or directory that it cannot write.
first_denied() {
  { echo "rw $1"; findmnt --list --noheadings --output VFS-OPTIONS,TARGET; } | while read -r options path; do
    case $path in / | /proc | /proc/* | /sys | /sys/* | /dev | /dev/*) continue ;; esac
    case $options in rw*) needs=-writable ;; *) needs=-executable ;; esac
    setpriv $nobody find -H "$path" -xdev ! -type l \( ! -readable -o -type d ! $needs \) -print -quit 2>/dev/null || echo "$path"
  done | head -n 1
}

# Volumes may belong to root, because other versions of the image run roles as root, and so does `user: root`.
run_server() {
  if ! can_switch; then
    warn "the container may not change its user, so it runs as root. Start it with --user, or with the capabilities SETUID and SETGID"
    exec narthex "$@"
  fi
  directory=$(data_directory "$@")
  if [ ! -e "$directory" ]; then
    install -d -o 65534 -g 65534 "$directory" 2>/dev/null || true
  elif [ "$directory" -ef data ]; then
    # Only the image's own volume: another path may hold files that are not Narthex'.
    find -H data -xdev -user 0 -exec chown -h 65534:65534 {} + 2>/dev/null || true
  fi

  wanted=net_bind_service
  denied=$(first_denied "$directory")
  if [ -n "$denied" ]; then
    warn "the user 65534 lacks access to $denied, so Narthex keeps the right to ignore file permissions." \
      "Give that user access, and mount with :ro what Narthex only reads"
    wanted="$wanted dac_override fowner"
  fi
  kept=-all
  for capability in $wanted; do
    if can_switch --inh-caps="+$capability" --ambient-caps="+$capability"; then kept="$kept,+$capability"; fi
  done
  exec setpriv $nobody --no-new-privs --inh-caps="$kept" --ambient-caps="$kept" narthex "$@"
}

case ${1:-} in
  "" | -*) ;;
  *) if [ "$PWD" = /prometheus ]; then cd /; fi ;;
esac

# Otherwise `--user` or `securityContext` has decided already.
if [ "$(id -u)" = 0 ]; then
  case ${1:-} in
    admin | help) ;;
    tool)
      # Only its owner can read a new certificate, and the roles must.
      if [ "${2:-}" = certificate ] && [ $# = 3 ] && [ -d "$3" ] && [ -z "$(ls -A "$3")" ] && can_switch; then
        narthex "$@"
        chown -R 65534:65534 "$3" || warn "$3 still belongs to root"
        exit
      fi
      ;;
    *) run_server "$@" ;;
  esac
fi
exec narthex "$@"
