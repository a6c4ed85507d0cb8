# Runs the steps that .ci/run defines: selection, lanes, time limits, resuming and the summary.

keep_going=0
full=0
resume=0
log=/dev/null
readonly skipped_status=77

# Each of these two ends the current step.
fail() {
  printf 'error: %s\n' "$1"
  exit 1
}

skip() {
  printf '   %s\n' "$1"
  exit "$skipped_status"
}

# run LIMIT COMMAND...: fails if the command fails, exceeds LIMIT (minutes, as in 20m) or leaves a process holding its output.
run() {
  local limit=$1 started=$SECONDS status=0 out copy tenths
  shift
  printf '   %s\n' "$*"
  exec {out}> >(exec tee "$log")
  copy=$!
  timeout --kill-after=30s "$limit" "$@" >&"$out" 2>&1 {out}>&- || status=$?
  exec {out}>&-
  # tee exits when the last writer has closed the pipe.
  for ((tenths = 0; tenths < 100; tenths++)); do
    kill -0 "$copy" 2>/dev/null || break
    sleep 0.1
  done
  ((status == 0 || SECONDS - started < ${limit%m} * 60)) || fail "did not end within $limit"
  ((status == 0)) || fail "exit status $status"
  ! kill -0 "$copy" 2>/dev/null || fail 'left a process behind'
}

# Like `run`, but counts the tests, and fails if none ran.
run_tests() {
  local log
  log=$(mktemp "$logs/steps/$step/tests.XXXXXX")
  run "$@"
  grep -qE '^test result: ok\. [1-9]' "$log" || fail 'no test ran'
}

# Counts the tests of all steps, and names the skipped ones. A test is skipped if one step ignored it and none ran it,
# or if it printed "skipped: ..." and returned, which the test harness counts as a pass.
count_tests() {
  find "$logs" -name 'tests.*' -exec cat {} + | awk '
    /^test result: / { passed += $4; failed += $6 }
    /^test .* \.\.\. / { name = $0; sub(/^test /, "", name); sub(/ \.\.\. .*/, "", name) }
    /^test .* \.\.\. / { if (/ \.\.\. ignored/) ignored[name]; else ran[name] }
    /(^|\.\.\. )skipped: / { passed--; skipped++; sub(/^.*\.\.\. /, ""); print }
    END {
      for (name in ignored) if (!(name in ran)) { skipped++; print "skipped: " name }
      printf "tests: %d passed, %d failed, %d skipped\n", passed, failed, skipped
    }'
}

has_failed() { grep -q '^FAILED' "$logs/summary"; }

# Prints a hash of the committed files, the working tree, the compiler and the variables that change builds or tests.
# The histories' path is left out, so that clones share their records.
identify_inputs() {
  local -x GIT_INDEX_FILE=$logs/index
  {
    git rev-parse 'HEAD^{tree}' && git read-tree HEAD && git add --all && git write-tree && rustc --version &&
      QUORATE_HISTORIES=${QUORATE_HISTORIES:+set} env |
      grep -E '^(QUORATE|PROPTEST|LOOM|CARGO_(BUILD|ENCODED|PROFILE))_|^RUST(DOC)?FLAGS=' | sort
  } | git hash-object --stdin
}

# Whether a file was added, removed or written during this run, even if it was then restored.
inputs_changed() {
  local file
  [[ $(git ls-files -co --exclude-standard) == "$(<"$logs/files")" ]] || return 0
  while read -r file; do
    [[ -e $file && ! $file -nt $logs/files ]] || return 0
  done <"$logs/files"
  return 1
}

# Sets `cpu_seconds` to the CPU time of this shell's finished children. `times` must not run in a subshell, which has none.
read_cpu_seconds() {
  local file=$logs/times.$BASHPID
  times >"$file"
  cpu_seconds=$(awk -F '[ms ]' 'NR == 2 { printf "%d", 60 * ($1 + $4) + $2 + $5 }' "$file")
}

# Runs a step. If it passes and no input has changed, its line of the summary and its tests' output are kept for --resume.
run_step() {
  local step=$1 started=$SECONDS record=$QUORATE_CI_CACHE/passed/$inputs/$1 status result cpu_seconds cpu_before
  mkdir -p "$logs/steps/$step" "${record%/*}"
  # A step that prepares the machine or the clone always runs.
  if ((resume)) && [[ " packages lock restore " != *" $step "* ]] && [[ -e $record/summary ]] && ! inputs_changed; then
    cp "$record"/* "$logs/steps/$step"
    printf '%s, in an earlier run\n' "$(<"$record/summary")" | tee -a "$logs/summary"
    return
  fi
  rm -rf "$record"
  read_cpu_seconds
  cpu_before=$cpu_seconds
  # Bash ignores `set -e` inside a subshell whose status is tested with `if` or `||`.
  set +e
  (set -e; "step_$step")
  status=$?
  set -e
  case $status in
    0) result=ok ;;
    "$skipped_status") result=skipped ;;
    *) result=FAILED ;;
  esac
  read_cpu_seconds
  result="$result: $step ($((SECONDS - started)) s, $((cpu_seconds - cpu_before)) s of CPU)"
  printf '%s\n' "$result" | tee -a "$logs/summary"
  if ((status == 0)) && ! inputs_changed; then
    cp -rT "$logs/steps/$step" "$record"
    printf '%s\n' "$result" >"$record/summary"
  fi
}

# Runs steps one after the other. Without --keep-going, no step starts after a failure in any lane.
run_lane() {
  local name
  for name; do
    ((keep_going)) || ! has_failed || break
    printf '\n== %s\n' "$name"
    run_step "$name"
  done
}

# A stage is "STEP... | STEP...". The second lane uses only the CPU time that the first leaves, so it does not disturb
# tests with deadlines. Its output follows the first's.
run_stage() {
  local first second first_pid second_pid started=$SECONDS
  IFS='|' read -r first second <<<"$1"
  (renice -n 19 -p "$BASHPID" >/dev/null; run_lane $second) >"$logs/lane" 2>&1 &
  second_pid=$!
  # Bash runs a trap during `wait`, but not during a foreground command.
  run_lane $first &
  first_pid=$!
  wait "$first_pid"
  wait "$second_pid"
  cat "$logs/lane"
  printf -- '-- %d s for the stage, %d s in all\n' $((SECONDS - started)) "$SECONDS" >>"$logs/summary"
}

# Terminates the processes below a process. `timeout` starts a process group, which Ctrl-C does not reach.
stop_children() {
  local child
  for child in $(pgrep -P "$1"); do
    kill -STOP "$child" 2>/dev/null || continue
    stop_children "$child"
    kill -TERM "$child" 2>/dev/null && kill -CONT "$child" 2>/dev/null || true
  done
}

main() {
  local argument stage name selected=() omitted=()
  for argument; do
    case $argument in
      --full) full=1 ;;
      --keep-going) keep_going=1 ;;
      --resume) resume=1 ;;
      --list) printf '%s\n' ${stages[*]//|/} ${release_stages[*]//|/} && return ;;
      *)
        declare -F -- "step_$argument" >/dev/null ||
          fail "no step '$argument'; usage: .ci/run [--keep-going] [--resume] [--full | STEP...], or .ci/run --list"
        selected+=("$argument")
        ;;
    esac
  done
  if ((${#selected[@]})); then
    ((full == 0)) || fail '--full runs every step; name steps or give --full, not both'
    stages=("${selected[*]}")
  elif ((full)); then
    stages=("${stages[@]}" "${release_stages[@]}")
  else
    omitted=(${release_stages[*]//|/})
  fi
  logs=$(mktemp -d)
  trap 'rm -rf "$logs"' EXIT
  trap 'stop_children $$; fail interrupted' INT TERM HUP
  git ls-files -co --exclude-standard >"$logs/files"
  inputs=$(identify_inputs) || fail 'cannot identify the files to check'
  printf 'commit %s, inputs %s\n' "$(git describe --always --dirty)" "$inputs" >"$logs/summary"

  for stage in "${stages[@]}"; do
    run_stage "$stage"
  done
  printf '\n'
  cat "$logs/summary"
  for name in ${stages[*]//|/}; do
    grep -q ": $name (" "$logs/summary" || printf 'skipped: %s (an earlier step failed)\n' "$name"
  done
  ((${#omitted[@]} == 0)) || printf 'skipped: %s (needs --full)\n' "${omitted[@]}"
  ! inputs_changed || echo 'warning: files changed during this run or are missing, so later steps were not recorded'
  count_tests
  ! has_failed
}
