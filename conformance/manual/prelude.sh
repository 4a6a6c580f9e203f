# Functions for the scripts in this directory, each of which runs the examples of the manual's page of that name.
# `conformance/tests/server/examples.rs` puts the page's `sh` and `sql` blocks into $EXAMPLES, and reserves 20 ports from $PGPORT on.
export PGHOST=127.0.0.1 PGUSER=postgres
second_port=$((PGPORT + 10))
http_port=$((PGPORT + 18))

# Removes the first remaining example that contains a text, and sets `file` and `text`.
take() {
    file=$(grep -lF -- "$1" "$EXAMPLES"/* | sed -n 1p) || { echo "the page has no example with: $1"; exit 1; }
    text=$(cat "$file")
    rm "$file"
}

# example TEXT [OLD NEW]... runs the example that contains TEXT, with each OLD replaced, and keeps its standard output in `output`.
example() {
    take "$1"
    shift
    for ((; $#; )); do
        [[ $text == *"$1"* ]] || { echo "the example lacks $1: $text"; exit 1; }
        text=${text//"$1"/"$2"}
        shift 2
    done
    echo "$text"
    case $file in
        *.sql) psql -XAtq -v ON_ERROR_STOP=1 <<<"$text" ;;
        *.sh) eval "$text" ;;
    esac >"$HOME/printed"
    output=$(cat "$HOME/printed")
    echo "$output"
}

# skip TEXT REASON passes over an example that cannot run on one machine by itself.
skip() {
    take "$1"
}

# Fails unless the last example printed this text.
printed() {
    [[ $output == *"$1"* ]] || { echo "the example should print: $1"; exit 1; }
}

# sql STATEMENTS [PSQL'S OPTIONS]
sql() {
    psql -XAtq -v ON_ERROR_STOP=1 -c "$@"
}

# expect RESULT QUERY [PSQL'S OPTIONS]
expect() {
    local result
    result=$(sql "${@:2}")
    [[ $result == "$1" ]] || { echo "$2 returned $result instead of $1"; exit 1; }
}

# Puts the commands that stay in the foreground into the background, as a user would with another terminal.
# The long timeouts keep a slow member from counting as failed on a busy machine.
redoubt() {
    case $1 in
        start)
            local port=$PGPORT options=(-p "$PGPORT")
            if [[ $* =~ \ -p\ ([0-9]+) ]]; then port=${BASH_REMATCH[1]} options=(); fi
            command redoubt "$@" "${options[@]}" -c shared_buffers=64MB -c redoubt.shards=1 \
                -c redoubt.writer_lease_ms=60s -c redoubt.reader_timeout_s=120 >&2 &
            await_port "$port"
            ;;
        reader | node) command redoubt "$@" >&2 & ;;
        *) command redoubt "$@" ;;
    esac
}

# Waits until a port answers. Fails if the process that was started last has ended.
await_port() {
    until pg_isready -q -p "$1"; do
        kill -0 $!
        sleep 0.1
    done
}

# Stops all servers and deletes their files.
reset() {
    kill $(jobs -rp) 2>/dev/null || true
    wait
    rm -rf ./*
}

finish() {
    reset
    for file in $(ls "$EXAMPLES"); do
        echo "run this example in the page's script in conformance/manual, or skip it there:"
        cat "$EXAMPLES/$file"
        exit 1
    done
}
