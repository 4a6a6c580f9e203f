//! Values that would outgrow their limit, or the server's memory, end their statement and nothing else.

use redoubt_conformance::{Server, scratch_dir};
use std::process::Command;

/// Statements that ask for many gigabytes, and what they are told.
const CASES: &[(&str, &str)] = &[
    ("DO 'declare s int[] := array[1]; begin loop s := s || s; end loop; end'", "out of memory"),
    ("DO 'declare s int[] := array[1]; begin s[130000000] := 1; end'", "out of memory"),
    ("SELECT array_fill(1, array[130000000])", "out of memory"),
    ("SELECT array_fill(repeat('x', 100000), array[100000])", "array size exceeds"),
    ("SELECT replace(repeat('x', 100000), 'x', repeat('y', 100000))", "invalid memory alloc"),
    ("SELECT array_to_string(array_fill(1, array[100000]), repeat('y', 100000))", "out of memory"),
    ("SELECT concat_ws(repeat('y', 100000), VARIADIC array_fill(1, array[100000]))", "out of memory"),
    ("SELECT regexp_replace(repeat('x', 10000), 'x', repeat('y', 1000000), 'g')", "out of memory"),
    ("SELECT to_jsonb(array_fill(to_jsonb(repeat('x', 100000)), array[100000]))", "jsonb value exceeds"),
    ("DO 'declare j jsonb; begin loop j := jsonb_build_array(j); end loop; end'", "stack depth"),
];

/// What the server may take on top of what it has when it has started.
const ROOM_BYTES: u64 = 600 << 20;

#[test]
fn a_value_too_large_ends_only_its_statement() {
    let server = Server::start(&scratch_dir("value_limits").join("data"));
    for (statement, message) in CASES {
        let status =
            std::fs::read_to_string(format!("/proc/{}/status", server.pid())).expect("the server runs");
        let data_kb = status
            .lines()
            .find_map(|line| line.strip_prefix("VmData:")?.split_whitespace().next()?.parse::<u64>().ok());
        let limit = format!("--data={}:", data_kb.expect("the size of its data") * 1024 + ROOM_BYTES);
        let capped = Command::new("prlimit").args(["--pid", &server.pid().to_string(), &limit]).status();
        assert!(capped.expect("prlimit is installed").success());
        let error = server.try_psql(statement).expect_err(statement);
        // Memory that the allocator has kept may carry a string as far as its own limit.
        assert!(error.contains(message) || error.contains("invalid memory alloc"), "{statement}: {error}");
    }
    assert!(server.is_ready(), "{}", server.log_tail());
}

#[test]
fn long_chains_in_a_tsquery() {
    let server = Server::start(&scratch_dir("tsquery").join("data"));
    server.psql("CREATE TABLE t AS SELECT to_tsquery('simple', repeat('x|', 500000) || 'y') AS q");
    let walks = "SELECT numnode(!!q), 'y' @@ q, q = q, q @> 'y', length(q::text), ts_rank('y', q) > 0, ts_headline('y', q) FROM t";
    assert_eq!(server.psql(walks), "1000002|t|t|t|3000003|t|<b>y</b>");
    for refused in [
        "(repeat('x|', 600000) || 'x')::tsquery",
        "plainto_tsquery(repeat('x ', 600000))",
        "ts_rewrite(q, 'x', 'z') FROM t",
    ] {
        assert!(
            server.try_psql(&format!("SELECT {refused}")).is_err_and(|error| error.contains("stack depth")),
            "{refused}"
        );
    }
}
