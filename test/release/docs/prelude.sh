# Sourced before each command of a page. $PAGE is the only writable folder.
set -eo pipefail

export CURL_HOME=$PAGE XDG_CONFIG_HOME=$PAGE/config NPM_CONFIG_UPDATE_NOTIFIER=false
export PIP_DISABLE_PIP_VERSION_CHECK=1 PIP_TARGET=$PAGE/python PYTHONPATH=$PAGE/python
# Nodes share cores with other tests. A pause must not cause an election or fence a node.
export PYRALOG_RAFT_HEARTBEAT_INTERVAL_MS=500 PYRALOG_RAFT_ELECTION_TIMEOUT_MS=2000
export PYRALOG_KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS=0
# The examples are too short to benefit from optimizing compilers.
export GOFLAGS='-buildvcs=false "-gcflags=all=-N -l -dwarf=false"' GOGC=400
export MAVEN_OPTS='-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:-UsePerfData'
java() { command java $MAVEN_OPTS "$@"; }

# Kafka's scripts only start these classes, and Maven Central has the classes without the scripts.
kafka-configs.sh() { java -cp "$KAFKA_LIBS/*" org.apache.kafka.tools.ConfigCommand "$@"; }
kafka-console-consumer.sh() {
  java -cp "$KAFKA_LIBS/*" org.apache.kafka.tools.consumer.ConsoleConsumer "$@"
}

# Keeps the working directory and the exported variables for the next command.
save_state() {
  local status=$?
  { export -p; printf 'cd %q\n' "$PWD"; } > "$PAGE/state.next"
  mv "$PAGE/state.next" "$PAGE/state.sh"
  return $status
}

# Repeats a shell command until it succeeds. The test's deadline ends a hang.
eventually() { until eval "$*" > "$PAGE/logs/eventually" 2>&1; do sleep 0.5; done; }

# Succeeds if the input matches. Unlike `grep -q`, it reads all input, so the writer cannot fail.
has() { tee "$PAGE/logs/has" | grep -E -- "$1" > /dev/null; }

# daemon NAME COMMAND...: runs a command until the page ends, with its output in logs/NAME.
daemon() {
  : > "$PAGE/logs/$1"
  "${@:2}" >> "$PAGE/logs/$1" 2>&1 &
  echo $! > "$PAGE/$1.pid"
}

# A process that has exited can remain a zombie, and its threads can outlive the main one.
is_running() { grep -qs ') [^Z] ' "/proc/$(< "$PAGE/$1.pid")"/task/*/stat; }

await_ready() {
  for name; do
    until grep -q 'ready in' "$PAGE/logs/$name"; do is_running "$name"; sleep 0.1; done
  done
}

await_exit() { while is_running "$1"; do sleep 0.1; done; }

start_node() {
  daemon node-1 pyralog "$@"
  await_ready node-1
}

stop_nodes() {
  for file in "$PAGE"/node-*.pid; do
    [ -e "$file" ] || continue
    kill "$(< "$file")"
    await_exit "$(basename "$file" .pid)"
    rm "$file"
  done
}

# start_cluster [COUNT]: node N serves Kafka on port 9091 + N and HTTP on 8079 + N.
start_cluster() {
  local count=${1:-3}
  for n in $(seq "$count"); do
    daemon "node-$n" pyralog --set "server.node_id=$n" --set "server.data_dir=pyralog-data/$n" \
      --set "server.bind_addr=127.0.0.1:$((9091 + n))" \
      --set "server.http_addr=127.0.0.1:$((8079 + n))" \
      --set "server.peer_addr=127.0.0.1:70${n}0" \
      --set "cluster.bootstrap_servers=$(seq -s, -f '127.0.0.1:70%g0' "$count")" \
      --set kafka.pyralog_auto_rebalance_enable=false
  done
  await_ready $(seq -f 'node-%g' "$count")
  await_nodes "$count"
}

await_nodes() { eventually "[ \$(pyralog cluster | grep -cw active) = $1 ] && pyralog health"; }

# Starts a node with TLS and ACLs, and logs the CLI in as its super user.
start_secured_node() {
  pyralog init --tls
  start_node --config pyralog-cluster/node-1/node.toml
}

# Makes the addresses that the guides use for three machines local.
add_addresses() { for n in 1 2 3; do ip address add "10.0.0.$n/32" dev lo; done; }

# create_orders COUNT: creates the topic `orders` with one partition and the records 1 to COUNT.
create_orders() {
  pyralog topic create orders
  seq "$1" | pyralog produce orders --quiet
}

# Starts an S3 server with the bucket `my-bucket`, and points later nodes at it.
start_minio() {
  export AWS_ACCESS_KEY_ID=example AWS_SECRET_ACCESS_KEY=example-secret
  export PYRALOG_STORAGE_REMOTE_ENDPOINT=http://127.0.0.1:9000
  mkdir -p objects/my-bucket
  HOME=$PAGE MINIO_ROOT_USER=$AWS_ACCESS_KEY_ID MINIO_ROOT_PASSWORD=$AWS_SECRET_ACCESS_KEY \
    MINIO_UPDATE=off MINIO_BROWSER=off daemon minio minio server objects --address 127.0.0.1:9000
  eventually curl $PYRALOG_STORAGE_REMOTE_ENDPOINT/minio/health/cluster
}
