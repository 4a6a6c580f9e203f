# Sourced by tools/run-lint and tools/run-tests. `part NAME COMMAND...` runs a command, adds its time and result to
# `table`, and sets `status` to 1 if it fails. Later parts still run.
table=()
status=0
row() { awk -v name="$1" -v s="$2" -v result="${3:-}" 'BEGIN { printf "%-36s %5.1f min  %s\n", name, s / 60, result }'; }
part() {
    local name=$1 started=$SECONDS
    shift
    echo "== $name"
    result=passed
    "$@" || { result=FAILED status=1; }
    table+=("$(row "$name" $((SECONDS - started)) $result)")
}
print_parts() {
    printf '\n%s\n' "minutes by part"
    printf '%s\n' "${table[@]}"
    row all "$SECONDS"
}
