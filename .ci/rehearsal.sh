# What .ci/runbook runs around the commands of docs/runbook.md: a process supervisor, the operator's answers, and the faults.
#
# A function named before:TASK, before:TASK:STEP or after:TASK is a hook. TASK is the anchor of the task's heading, and STEP is the
# number of a step, or `check`. `program` is the node's program, and `printed` is the file with the output of the latest block.
# The addresses are the page's, which .ci/runbook replaces with ports on loopback.

# Starts the nodes with the settings that the shell has now.
start() {
  local n
  for n; do
    QUORATE_DIRECTORY=node$n QUORATE_LISTEN=192.0.2.$n:7000 QUORATE_HTTP=192.0.2.$n:8080 "$program" >>"node$n.log" 2>&1 &
    pid[n]=$!
  done
}

# A node that has crashed has no entry in `pid`. Any other node must exit with success.
stop() {
  local n running=()
  for n; do
    [[ -z ${pid[n]} ]] || running+=("${pid[n]}")
  done
  ((${#running[@]})) || return 0
  kill -TERM "${running[@]}" || return
  for n in "${running[@]}"; do
    wait "$n" || return
  done
}

crash() {
  local n
  for n; do
    { kill -KILL "${pid[n]}" || true; wait "${pid[n]}" || true; } 2>/dev/null
    unset 'pid[n]'
  done
}

# Answers yes to the commands that ask. The page does not show what they print before the question.
quorate-admin() {
  case $1 in
    restore | recover | skip | rejoin-service | delete-service)
      command quorate-admin "$@" --yes 2>question || { cat question && false; }
      ;;
    *) command quorate-admin "$@" ;;
  esac
}

lose_disk() {
  crash "$1"
  rm -r "node$1"
}

before:rotate-the-clients-secret() {
  export QUORATE_CLIENT_SECRET=$(openssl rand -hex 32)
}

after:move-a-node() {
  stop 4
  mv node4 node3
  export QUORATE_SEED_ADDRESS=192.0.2.1:7000,192.0.2.2:7000,192.0.2.3:7000
  start 3
  ready 3
}

before:replace-a-lost-disk-or-node() { lose_disk 3; }

before:reclaim-space() {
  local key
  prefix=cache/
  for key in "$prefix"{1..16}; do
    openssl rand 500000 | quorate-admin --service kv put "$key"
  done
}

# The application's next write.
before:reclaim-space:3() { quorate-admin --service kv put greeting hello; }

before:restore() { quorate-admin --service kv put greeting mistake; }

before:copy-a-cluster() { export -p | sed -n 's/^declare -x QUORATE_/export QUORATE_/p' >settings; }

after:copy-a-cluster() {
  stop 4
  rm -r node4
  unset "${!QUORATE_@}"
  source settings
}

# Nodes 1 and 2 play the survivors of a larger cluster, so that each step has two directories to choose from.
before:recover-from-a-lost-majority() { lose_disk 3; }

# A lock is a key on a lease.
before:free-a-lock() { quorate-admin --service kv put locks/report holder --ttl 1h; }
before:free-a-lock:2() { lease=$(awk '/locks\/report/ { print $1 }' "$printed"); }

# The hooks below are for orders-node, whose header says what ORDERS_VERSION and SIGUSR1 do.

before:add-a-service() { export ORDERS_VERSION=1; }

# Sets `chosen` to the one of these nodes whose copy of `orders` has the highest last entry, and `others` to the other nodes.
choose() {
  local n
  chosen=$(
    for n; do
      echo "$(quorate-admin inspect "node$n" --service orders | grep -oE ' [0-9]+/[0-9]+ ' | sed -n '1s|/| |p') $n"
    done | sort -n -k 1,1 -k 2,2 | awk 'END { print $3 }'
  )
  others=$(printf '%s\n' 1 2 3 | grep -v "$chosen")
}

read_recovered() { recovered=$(grep -oP 'up to entry \K[0-9/]+' "$printed"); }

before:choose-a-copy-by-hand() {
  stop 1 2 3
  choose 1 2 3
}

before:choose-a-copy-by-hand:4() { read_recovered; }

after:choose-a-copy-by-hand() {
  start 1 2 3
  ready 1 2 3
  quorate-admin wait
}

# A follower that has not learnt of the commit keeps running, but has no majority.
poison() {
  kill -USR1 "${pid[1]}"
  until (($(jobs -pr | wc -l) <= 1)); do sleep 0.1; done
  crash 1 2 3
}

before:skip-a-poison-command() {
  # First the two ways back that need only a deploy.
  poison
  export ORDERS_VERSION= QUORATE_REMOVING=orders
  start 1 2 3
  ready 1 2 3
  quorate-admin --service kv put greeting hello
  export ORDERS_VERSION=2
  restart 1 2 3
  unset QUORATE_REMOVING
  restart 1 2 3
  quorate-admin wait

  poison
  export ORDERS_VERSION=3
  start 1 2 3
  ready 1 2 3
  quorate-admin wait

  poison
}

panic_entry() { quorate-admin inspect "node$1" 2>&1 | grep -oP 'has stopped at a panic in entry \K[0-9]+'; }

before:skip-a-poison-command:3() {
  choose $(for n in 1 2 3; do if panic_entry "$n" >/dev/null; then echo "$n"; fi; done)
  entry=$(panic_entry "$chosen")
}

before:skip-a-poison-command:4() { read_recovered; }

before:delete-a-service:2() { export ORDERS_VERSION=; }
