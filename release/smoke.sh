#!/bin/sh
# Usage: smoke.sh ARCHIVE [EMULATOR...]
#
# Runs the three nodes of a release archive's etc/cluster-3, uses the storage library and every
# worker thread, kills all nodes, and reads the records back. It needs only POSIX tools and tar, so
# it also runs on Alpine and macOS. ARCHIVE may be an unpacked folder, which is only read. EMULATOR is
# a command that starts the executable.
set -eu

archive=${1:?usage: smoke.sh ARCHIVE [EMULATOR...]}
shift
name=$(basename "$archive" .tar.gz)
executable="$* ./pyralog"
scratch=$(mktemp -d)
pids=

kill_nodes() {
  for pid in $pids; do kill -KILL "$pid" 2> /dev/null || true; done
  wait
  pids=
}

finish() {
  status=$?
  kill_nodes
  if [ "$status" -ne 0 ]; then tail -n 20 "$scratch"/*.log >&2 || true; fi
  rm -rf "$scratch"
  exit "$status"
}
trap finish EXIT
trap 'exit 130' INT TERM

fail() {
  echo "$name: $1" >&2
  exit 1
}

pyralog() {
  $executable "$@"
}

# Repeats a command until it succeeds, for at least five minutes.
wait_until() {
  attempts=0
  until "$@"; do
    for pid in $pids; do kill -0 "$pid" || fail "a node has exited"; done
    attempts=$((attempts + 1))
    [ "$attempts" -lt 300 ] || fail "timed out waiting for: $*"
    sleep 1
  done
}

has_file() {
  find . -type f -path "$1" | grep -q .
}

start_nodes() {
  for node in 1 2 3; do
    : > "$scratch/$node.log"
    # The Raft timeouts allow for emulation and shared CI machines.
    $executable --config "etc/cluster-3/$node.toml" \
      --set "storage.remote.url=file://$PWD/bucket" --set storage.remote.upload_interval_ms=1000 \
      --set raft.heartbeat_interval_ms=1000 --set raft.election_timeout_ms=4000 \
      --set kafka.log_cleaner_backoff_ms=500 >> "$scratch/$node.log" 2>&1 &
    pids="$pids $!"
  done
  for node in 1 2 3; do wait_until grep -q "ready in" "$scratch/$node.log"; done
}

if [ -d "$archive" ]; then
  mkdir "$scratch/$name"
  archive=$(cd "$archive" && pwd)
  ln -s "$archive/pyralog" "$archive/etc" "$scratch/$name"
else
  tar xzf "$archive" -C "$scratch"
fi
cd "$scratch/$name"
mkdir bucket
# A profile of the user must not redirect these commands to another cluster.
export XDG_CONFIG_HOME="$scratch" PYRALOG_BOOTSTRAP=127.0.0.1:9092 PYRALOG_HTTP=http://127.0.0.1:8080

version=$(pyralog --version)
case $name in
  "pyralog-v${version#pyralog }"-*) ;;
  *) fail "the executable reports $version" ;;
esac

echo "$name: replication, recompression and tiering"
start_nodes
awk 'BEGIN { for (i = 0; i < 500; i++) { for (j = 0; j < 400; j++) printf "%d ", i * j; print "" } }' > input.txt
pyralog topic create lines -c compression.type=lz4 -c remote.storage.enable=true
pyralog produce lines -z zstd < input.txt > /dev/null
wait_until has_file './bucket/chunks/*'

echo "$name: HTTP, schemas and compaction"
echo '{"type":"record","name":"Account","fields":[{"name":"balance","type":"long"}]}' > account.avsc
# Under emulation, the first registry request can time out. Registering again changes nothing.
wait_until pyralog schema create accounts-value account.avsc
pyralog topic create accounts -c cleanup.policy=compact -c max.compaction.lag.ms=1
pyralog produce accounts --schema accounts-value -k alice '{"balance":1}' '{"balance":2}'
is_compacted() {
  [ "$(pyralog consume accounts --decode --format '%o %k %s\n')" = '1 alice {"balance":2}' ]
}
wait_until has_file './pyralog-data/*/chunks/*'
wait_until is_compacted

echo "$name: recovery after kill -9, and shutdown"
kill_nodes
start_nodes
pyralog consume lines --raw | cmp - input.txt || fail "the records changed after a restart"
wait_until pyralog schema list
is_compacted || fail "the compacted records changed after a restart"
for pid in $pids; do kill -TERM "$pid"; done
for pid in $pids; do wait "$pid" || fail "a node exited with code $? on SIGTERM"; done
pids=
echo "$name: passed"
