# Runs the steps that .ci/run defines: selection, time limits and the summary.

keep_going=0
selected=()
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

# run LIMIT COMMAND...: fails if the command fails, exceeds LIMIT (such as 20m) or leaves a process holding its output.
run() {
  local limit=$1 status=0 out copy tenths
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
  ((status != 124 && status != 137)) || fail "did not end within $limit"
  ((status == 0)) || fail "exit status $status"
  ! kill -0 "$copy" 2>/dev/null || fail 'left a process behind'
}

# Like `run`, but counts the tests, and fails if none ran.
run_tests() {
  local log
  log=$(mktemp "$logs/XXXXXX")
  run "$@"
  grep -qE '^test result: ok\. [1-9]' "$log" || fail 'no test ran'
}

# A test that cannot run prints "skipped: ..." and returns. The test harness counts that as a pass; this does not.
count_tests() {
  find "$logs" -type f -exec cat {} + | awk '
    /^test result: / { passed += $4; failed += $6; skipped += $8 }
    /(^|\.\.\. )skipped: / { passed--; skipped++ }
    END { printf "tests: %d passed, %d failed, %d skipped\n", passed, failed, skipped }'
}

main() {
  local argument name started status result failed=0 summary=()
  for argument; do
    case $argument in
      --keep-going) keep_going=1 ;;
      --list) printf '%s\n' "${steps[@]}" && return ;;
      *)
        declare -F -- "step_$argument" >/dev/null || fail "usage: .ci/run [--keep-going] [STEP...]; steps: ${steps[*]}"
        selected+=("$argument")
        ;;
    esac
  done
  ((${#selected[@]})) || selected=("${steps[@]}")
  logs=$(mktemp -d)
  trap 'rm -rf "$logs"' EXIT

  for name in "${selected[@]}"; do
    printf '\n== %s\n' "$name"
    started=$SECONDS
    # Bash ignores `set -e` inside a subshell whose status is tested with `if` or `||`.
    set +e
    (set -e; "step_$name")
    status=$?
    set -e
    case $status in
      0) result=ok ;;
      "$skipped_status") result=skipped ;;
      *) result=FAILED failed=$((failed + 1)) ;;
    esac
    summary+=("$result: $name ($((SECONDS - started)) s)")
    printf '== %s\n' "${summary[-1]}"
    ((failed == 0 || keep_going)) || break
  done
  printf '%s\n' '' "${summary[@]}" "${#summary[@]} of ${#selected[@]} steps ran in $SECONDS s, $failed failed"
  count_tests
  ((failed == 0))
}
