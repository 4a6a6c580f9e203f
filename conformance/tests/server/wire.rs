//! Tests input from hostile or broken clients, and from ORMs, over real sockets. No input may stop the server or
//! exhaust its memory. The only allowed outcomes are an error, a closed connection or the correct result, and other
//! clients are served throughout.

use redoubt_conformance::raw_client::{Message, RawClient, encode_message, encode_packet, encode_startup};
use redoubt_conformance::{Server, scratch_dir};
use std::fs;

const SSL_REQUEST_CODE: u32 = 80_877_103;
const GSS_REQUEST_CODE: u32 = 80_877_104;
const CANCEL_REQUEST_CODE: u32 = 80_877_102;
const MIB: u64 = 1 << 20;

fn start(name: &str, arguments: &[&str]) -> Server {
    let dir = scratch_dir(name).join("data");
    Server::start_with(&dir, redoubt_conformance::unused_port(), arguments)
}

/// Returns the server's peak resident memory, in bytes.
fn peak_memory_bytes(server: &Server) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid())).expect("the server runs");
    let line = status.lines().find(|line| line.starts_with("VmHWM:")).expect("Linux tells the peak");
    let kib: u64 = line.split_whitespace().nth(1).and_then(|word| word.parse().ok()).expect("a number");
    kib * 1024
}

/// Checks that the server still serves other clients.
fn check_still_serving(server: &Server) {
    assert_eq!(server.psql("SELECT 'still here'"), "still here");
}

/// Waits until all existing sessions have ended, polling from a new one.
fn wait_for_sessions_to_end(server: &Server) {
    wait_until_only_session(&mut RawClient::open_session(server.port));
}

/// Waits until this is the only session left.
fn wait_until_only_session(client: &mut RawClient) {
    loop {
        let rows = client.query("SELECT count(*) FROM pg_stat_activity");
        let count = rows.iter().find(|message| message.kind == b'D').expect("one row");
        if count.row_values()[0] == Some(b"1") {
            return;
        }
    }
}

/// A small xorshift random number generator, so that failures are reproducible.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    fn bytes(&mut self, count: usize) -> Vec<u8> {
        (0..count).map(|_| self.next() as u8).collect()
    }
}

/// Returns the last error among a connection's messages, if any.
fn last_error(messages: &[Message]) -> Option<String> {
    messages.iter().rev().find(|message| message.kind == b'E').map(Message::error_text)
}

#[test]
fn an_invalid_startup_packet_closes_the_connection() {
    let server = start("garbage-before", &[]);
    let long = encode_startup(&[b"user\0".as_slice(), &vec![b'x'; 9000], b"\0\0"].concat());
    let table: &[(&[u8], Option<&str>)] = &[
        (b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", Some("08P01 invalid length of startup packet")),
        (&[0xff; 64], Some("08P01 invalid length of startup packet")),
        (&[0; 64], Some("08P01 invalid length of startup packet")),
        (b"\x00\x00\x27\x11\x00\x03\x00\x00", Some("08P01 invalid length of startup packet")),
        (
            &encode_packet(131_072, b"\0"),
            Some("0A000 unsupported frontend protocol 2.0: server supports 3.0 to 3.0"),
        ),
        (
            &encode_startup(b"user\0bob"),
            Some("08P01 invalid startup packet layout: expected terminator as last byte"),
        ),
        (&encode_startup(b"\0"), Some("28000 no PostgreSQL user name specified in startup packet")),
        (&encode_startup(b"user\0\xff\xfe\0\0"), Some("08P01 startup packet is not valid UTF-8")),
        (&encode_packet(CANCEL_REQUEST_CODE, b"\0\0\0\x01"), Some("08P01 invalid length of startup packet")),
        (&encode_packet(CANCEL_REQUEST_CODE, &[0xff; 8]), None),
        (&long, Some("28000")),
        (b"\x00\x00", Some("08P01 incomplete startup packet")),
    ];
    for (bytes, expect) in table {
        let mut client = RawClient::connect(server.port);
        client.send_bytes(bytes);
        // A client that has closed its side is not recognised as the server's owner, and would be asked for a password.
        if bytes[..] != long[..] {
            client.shut_down_writes();
        }
        let error = last_error(&client.read_until_closed());
        let fits = match (&error, expect) {
            (Some(error), Some(expect)) => error.starts_with(expect),
            (None, None) => true,
            _ => false,
        };
        assert!(fits, "{:?} gave {error:?}, not {expect:?}", String::from_utf8_lossy(bytes));
    }
    let mut random = Random(0x5eed_0001);
    for _ in 0..200 {
        let length = random.next() as usize % 300;
        let bytes = random.bytes(length);
        let mut client = RawClient::connect(server.port);
        client.send_bytes(&bytes);
        client.shut_down_writes();
        client.read_until_closed();
    }
    check_still_serving(&server);
}

#[test]
fn plaintext_after_an_encryption_request_is_rejected() {
    let server = start("plaintext", &[]);
    for (request, name) in [(SSL_REQUEST_CODE, "SSL"), (GSS_REQUEST_CODE, "GSSAPI encryption")] {
        let mut client = RawClient::connect(server.port);
        // Send both in one write, so that they arrive together.
        client.send_bytes(&[encode_packet(request, b""), encode_startup(b"user\0postgres\0\0")].concat());
        let error = last_error(&client.read_until_closed());
        assert_eq!(error, Some(format!("08P01 received unencrypted data after {name} request")));
    }
    // A request that is sent on its own is declined, and the session starts unencrypted.
    let mut client = RawClient::connect(server.port);
    client.send_bytes(&encode_packet(SSL_REQUEST_CODE, b""));
    assert_eq!(client.receive_byte(), Some(b'N'));
    client.send_bytes(&encode_startup(b"user\0postgres\0\0"));
    assert_eq!(client.read_until_ready().last().map(|message| message.kind), Some(b'Z'));
}

#[test]
fn a_flood_of_silent_connections_does_not_block_other_clients() {
    let server = start("flood", &["-c", "max_connections=20", "-c", "authentication_timeout=1"]);
    let before = peak_memory_bytes(&server);
    let mut flood: Vec<RawClient> = (0..400).map(|_| RawClient::connect(server.port)).collect();
    // Half of them stop in the middle of a packet.
    for client in flood.iter_mut().step_by(2) {
        client.send_bytes(b"\x00\x00\x27\x10\x00\x03");
    }
    check_still_serving(&server);
    for client in &mut flood {
        let messages = client.read_until_closed();
        assert!(messages.is_empty(), "a client that never spoke is told nothing: {messages:?}");
    }
    let grown = peak_memory_bytes(&server).saturating_sub(before);
    assert!(grown < 64 * MIB, "the flood took {grown} bytes");
    wait_for_sessions_to_end(&server);
}

#[test]
fn sessions_beyond_the_limit_are_rejected_with_an_error() {
    let server = start("sessions", &["-c", "max_connections=5"]);
    let mut held: Vec<RawClient> = (0..5).map(|_| RawClient::open_session(server.port)).collect();
    let mut late = RawClient::connect(server.port);
    late.send_bytes(&encode_startup(b"user\0postgres\0\0"));
    assert_eq!(last_error(&late.read_until_closed()), Some("53300 sorry, too many clients already".into()));
    // Keep one session, because a new one might connect before the server has noticed that the others closed.
    let mut last = held.pop().expect("five are held");
    drop(held);
    wait_until_only_session(&mut last);
}

#[test]
fn garbage_inside_a_session_ends_only_that_session() {
    let server = start("garbage-inside", &[]);
    let before = peak_memory_bytes(&server);
    let table: &[(&[u8], &str)] = &[
        (b"?\0\0\0\x04", "08P01 invalid frontend message type 63"),
        (b"Q\0\0\0\x03", "08P01 invalid message length"),
        // Lengths of 4 GiB, 2 GiB and 1 GiB.
        (b"Q\xff\xff\xff\xff", "08P01 invalid message length"),
        (b"Q\x7f\xff\xff\xff", "08P01 invalid message length"),
        (b"B\x3f\xff\xff\xff", "08P01 invalid message length"),
        (b"E\x7f\xff\xff\xff", "08P01 invalid message length"),
        (b"Q\0\0\0\x06ab", "08P01 invalid string in message"),
        (b"B\0\0\0\x10\0\0\0\0\0\x01\x7f\xff\xff\xff\0\0", "08P01 insufficient data left in message"),
        (b"P\0\0\0\x08\0\0\xff\xff", "08P01 insufficient data left in message"),
        (b"D\0\0\0\x06Z\0", "08P01 invalid message subtype 90"),
        (b"p\0\0\0\x04", "08P01"),
    ];
    for (bytes, expect) in table {
        let mut client = RawClient::open_session(server.port);
        client.send_bytes(bytes);
        let error = last_error(&client.read_until_closed()).unwrap_or_default();
        assert!(error.starts_with(expect), "{bytes:?} gave {error:?}, not {expect:?}");
    }
    // Even for a valid length, memory is allocated only as the bytes arrive.
    for _ in 0..8 {
        let mut client = RawClient::open_session(server.port);
        client.send_bytes(b"Q\x3f\xff\xff\xf0select");
        client.shut_down_writes();
        client.read_until_closed();
    }
    let mut random = Random(0x5eed_0002);
    for _ in 0..200 {
        let length = random.next() as usize % 200;
        let bytes = random.bytes(length);
        let mut client = RawClient::open_session(server.port);
        client.send_bytes(&bytes);
        client.shut_down_writes();
        client.read_until_closed();
    }
    let grown = peak_memory_bytes(&server).saturating_sub(before);
    assert!(grown < 64 * MIB, "garbage took {grown} bytes");
    wait_for_sessions_to_end(&server);
}

#[test]
fn truncated_protocol_messages_leave_no_sessions_behind() {
    let server = start("truncated", &[]);
    let query = encode_message(b'Q', b"SELECT 1\0");
    let extended = [
        encode_message(b'P', b"s\0SELECT $1::int\0\0\x01\0\0\0\x17"),
        encode_message(b'B', b"\0s\0\0\x01\0\x01\0\x01\0\0\0\x04\0\0\0\x05\0\x01\0\x01"),
        encode_message(b'D', b"P\0"),
        encode_message(b'E', b"\0\0\0\0\0"),
        encode_message(b'S', b""),
    ]
    .concat();
    let copy = encode_message(b'Q', b"COPY t FROM stdin\0");
    server.psql("CREATE TABLE t (a int)");
    for bytes in [query, extended, [copy, encode_message(b'd', b"1\n2\n")].concat()] {
        for cut in 0..bytes.len() {
            let mut client = RawClient::open_session(server.port);
            client.send_bytes(&bytes[..cut]);
            client.shut_down_writes();
            client.read_until_closed();
        }
    }
    wait_for_sessions_to_end(&server);
    assert_eq!(server.psql("SELECT count(*) FROM t"), "0");
}

/// Runs a statement that may exceed a limit, and asserts that the connection survives.
fn try_statement(client: &mut RawClient, text: &str) -> Result<Vec<Message>, String> {
    let answer = client.query(text);
    assert_eq!(answer.last().map(|message| message.kind), Some(b'Z'), "the session goes on");
    match last_error(&answer) {
        Some(error) => Err(error),
        None => Ok(answer),
    }
}

#[test]
fn statements_that_nest_too_deeply_are_refused() {
    let server = start("nesting", &[]);
    let mut client = RawClient::open_session(server.port);
    let nested = |open: &str, inner: &str, close: &str, depth: usize| {
        format!("SELECT {}{inner}{}", open.repeat(depth), close.repeat(depth))
    };
    let chain = |first: &str, next: &str, count: usize| format!("SELECT {first}{}", next.repeat(count));
    let statements = [
        ("flat sum", chain("1", " + 1", 10_000)),
        ("flat comparison of texts", chain("'a'", " || 'a'", 10_000)),
        ("flat casts", chain("1", "::int", 10_000)),
        ("flat unions", chain("1", " UNION ALL SELECT 1", 10_000)),
        ("parentheses", nested("(", "1", ")", 5000)),
        ("negations", nested("- ", "1", "", 5000)),
        ("denials", nested("NOT ", "true", "", 5000)),
        ("calls", nested("abs(", "1", ")", 5000)),
        ("cases", nested("CASE WHEN true THEN ", "1", " END", 5000)),
        ("arrays", nested("ARRAY[", "1", "]", 5000)),
        ("subqueries", nested("(SELECT ", "1", ")", 5000)),
        ("derived tables", format!("{}SELECT 1{}", "SELECT * FROM (".repeat(5000), ") AS t".repeat(5000))),
        (
            "joins",
            format!(
                "SELECT 1 FROM {}pg_class a{}",
                "(".repeat(5000),
                " JOIN pg_class b ON true)".repeat(5000)
            ),
        ),
        ("open parentheses only", "(".repeat(5000)),
        ("explained", format!("EXPLAIN {}", chain("1", " + 1", 10_000))),
    ];
    for (what, statement) in statements {
        let started = std::time::Instant::now();
        let outcome = try_statement(&mut client, &statement);
        eprintln!("{what}: {:?} after {:?}", outcome.as_ref().map(Vec::len), started.elapsed());
        if let Err(error) = outcome {
            let known = ["54001", "54000", "54011", "54P01", "42601", "0A000"];
            assert!(known.iter().any(|code| error.starts_with(code)), "{what}: {error}");
        }
        check_still_serving(&server);
    }
    assert!(peak_memory_bytes(&server) < 2048 * MIB, "{} bytes", peak_memory_bytes(&server));
}

fn first_value(answer: &[Message]) -> Vec<u8> {
    let row = answer.iter().find(|message| message.kind == b'D').unwrap_or_else(|| panic!("{answer:?}"));
    row.row_values()[0].expect("not NULL").to_vec()
}

#[test]
fn typical_orm_statements_succeed() {
    let server = start("mappers", &[]);
    server.psql("CREATE TABLE t (a int PRIMARY KEY, b int); INSERT INTO t SELECT g, g FROM generate_series(1, 1000) g");
    let mut client = RawClient::open_session(server.port);
    let list = |count: usize| (1..=count).map(|n| n.to_string()).collect::<Vec<_>>().join(",");
    let check = |client: &mut RawClient, text: &str, expect: &str| {
        let answer = try_statement(client, text).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(String::from_utf8_lossy(&first_value(&answer)), expect);
    };
    check(&mut client, &format!("SELECT count(*) FROM t WHERE a IN ({})", list(30_000)), "1000");
    check(&mut client, &format!("SELECT count(*) FROM t WHERE a NOT IN ({})", list(30_000)), "0");
    check(&mut client, &format!("SELECT count(*) FROM t WHERE a = ANY (ARRAY[{}])", list(30_000)), "1000");
    let or: Vec<String> = (1..=5000).map(|n| format!("a = {n}")).collect();
    check(&mut client, &format!("SELECT count(*) FROM t WHERE {}", or.join(" OR ")), "1000");
    let and: Vec<String> = (1..=5000).map(|n| format!("a <> {n}")).collect();
    check(&mut client, &format!("SELECT count(*) FROM t WHERE {}", and.join(" AND ")), "0");
    let rows: Vec<String> = (1..=10_000).map(|n| format!("({n}, {n})")).collect();
    let insert = format!("INSERT INTO t (a, b) VALUES {} ON CONFLICT DO NOTHING", rows.join(","));
    let answer = try_statement(&mut client, &insert).unwrap_or_else(|error| panic!("{error}"));
    assert!(answer.iter().any(|message| message.body == b"INSERT 0 9000\0"), "{answer:?}");

    let places: Vec<String> = (1..=65_535).map(|n| format!("${n}")).collect();
    let text = format!("SELECT count(*) FROM t WHERE a IN ({})", places.join(","));
    let mut bind = b"\0\0\0\x01\0\x01\xff\xff".to_vec();
    for n in 1..=65_535 {
        bind.extend(4i32.to_be_bytes());
        bind.extend(i32::to_be_bytes(n));
    }
    bind.extend(b"\0\0");
    client.send(b'P', &[b"\0", text.as_bytes(), b"\0\0\0"].concat());
    client.send(b'B', &bind);
    client.send(b'E', b"\0\0\0\0\0");
    client.send(b'S', b"");
    let answer = client.read_until_ready();
    assert_eq!(last_error(&answer), None);
    assert_eq!(first_value(&answer), b"10000");
}

/// Transfers 100 MB by every available method.
#[test]
fn a_value_of_100_mb_can_be_sent_and_received() {
    const VALUE_BYTES: usize = 100_000_000;
    let server = start("large", &[]);
    server.psql("CREATE TABLE t (id int, x text, y bytea)");
    let before = peak_memory_bytes(&server);
    let mut client = RawClient::open_session(server.port);
    let value: Vec<u8> = (0..VALUE_BYTES).map(|at| b'a' + (at % 23) as u8).collect();
    let text = std::str::from_utf8(&value).expect("letters");

    let answer = client.query(&format!("SELECT '{text}'"));
    assert!(first_value(&answer) == value, "a literal comes back as it was");
    drop(answer);
    // Format 0 is text, 1 is binary; type 25 is text, 17 is bytea, whose text form is twice as long.
    for (type_oid, format) in [(25i32, 0u8), (25, 1), (17, 1)] {
        let parse = [&b"\0SELECT $1\0\0\x01"[..], &type_oid.to_be_bytes()].concat();
        let length = (VALUE_BYTES as i32).to_be_bytes();
        let formats = [0, format];
        let bind = [&b"\0\0\0\x01"[..], &formats, b"\0\x01", &length, &value, b"\0\x01", &formats].concat();
        client.send(b'P', &parse);
        client.send(b'B', &bind);
        client.send(b'E', b"\0\0\0\0\0");
        client.send(b'S', b"");
        drop(bind);
        let answer = client.read_until_ready();
        assert_eq!(last_error(&answer), None, "type {type_oid}, format {format}");
        assert!(first_value(&answer) == value, "type {type_oid}, format {format}");
    }
    check_still_serving(&server);
    let grown = peak_memory_bytes(&server).saturating_sub(before);
    eprintln!("a value of {VALUE_BYTES} bytes took {grown} bytes of memory");
    assert!(grown < 12 * VALUE_BYTES as u64, "{grown} bytes");
}

/// Checks that notices are sent while the statement is still running. A blocked statement must already have sent its
/// notices. `isolationtester` and users who monitor a long statement rely on this.
#[test]
fn notices_arrive_while_the_statement_runs() {
    let server = start("notices", &[]);
    let mut holder = RawClient::open_session(server.port);
    holder.query("SELECT pg_advisory_lock(1)");
    let mut client = RawClient::open_session(server.port);
    let statement =
        "SELECT 'earlier'; DO $$ BEGIN RAISE NOTICE 'before'; PERFORM pg_advisory_lock(1); END $$\0";
    assert!(client.send(b'Q', statement.as_bytes()));
    let mut told = Vec::new();
    while told.last().is_none_or(|message: &Message| message.kind != b'N') {
        told.push(client.receive().expect("the server tells before it waits"));
    }
    let kinds: Vec<char> = told.iter().map(|message| message.kind.into()).collect();
    assert_eq!(kinds, ['T', 'D', 'C', 'N']);
    assert_eq!(told[3].error_field(b'M').as_deref(), Some("before"));
    holder.query("SELECT pg_advisory_unlock(1)");
    let kinds: Vec<char> = client.read_until_ready().iter().map(|message| message.kind.into()).collect();
    assert_eq!(kinds, ['C', 'Z']);
}

/// Runs an unnamed statement with text parameters, and returns the first value or error.
fn run_unnamed(client: &mut RawClient, text: &str, types: &[u32], values: &[&str]) -> String {
    let mut parse = [b"\0", text.as_bytes(), b"\0", &(types.len() as u16).to_be_bytes()[..]].concat();
    types.iter().for_each(|type_oid| parse.extend(type_oid.to_be_bytes()));
    let mut bind = [b"\0\0\0\0", &(values.len() as u16).to_be_bytes()[..]].concat();
    for value in values {
        bind.extend((value.len() as u32).to_be_bytes());
        bind.extend(value.as_bytes());
    }
    bind.extend(b"\0\0");
    client.send(b'P', &parse);
    client.send(b'B', &bind);
    client.send(b'E', b"\0\0\0\0\0");
    client.send(b'S', b"");
    let answer = client.read_until_ready();
    last_error(&answer).unwrap_or_else(|| String::from_utf8_lossy(&first_value(&answer)).into_owned())
}

/// Checks that a repeated query text sees changes made since its last run. Drivers that use unnamed statements send the
/// same query texts repeatedly. The server reuses its cached work for a text, but must account for anything that has
/// changed in between.
#[test]
fn a_repeated_query_text_reflects_changes_since_its_last_run() {
    const INT4_OID: u32 = 23;
    const TEXT: u32 = 25;
    let server = start("unnamed", &[]);
    server.psql(
        "CREATE TABLE t (a int, b text); INSERT INTO t VALUES (1, 'one'), (10, 'ten'); CREATE ROLE other",
    );
    let mut client = RawClient::open_session(server.port);
    let mut check = |before: &str, text: &str, types: &[u32], values: &[&str], expect: &str| {
        server.psql(before);
        for round in 1..=3 {
            let answer = run_unnamed(&mut client, text, types, values);
            assert_eq!(answer, expect, "after {before:?}, round {round}: {text} {types:?}");
        }
    };
    let by_a = "SELECT b FROM t WHERE a = $1";
    check("", by_a, &[], &["1"], "one");
    check("", by_a, &[], &["10"], "ten");
    let type_of = "SELECT pg_typeof($1)";
    check("", type_of, &[INT4_OID], &["1"], "integer");
    check("", type_of, &[TEXT], &["1"], "text");
    check("ALTER TABLE t ALTER a TYPE text USING a || 'x'", by_a, &[], &["1x"], "one");
    check("", by_a, &[INT4_OID], &["1"], "42883 operator does not exist: text = integer");
    check("ALTER TABLE t ALTER b TYPE int USING length(b) + 4", by_a, &[], &["1x"], "7");
    check(
        "ALTER TABLE t RENAME TO old; CREATE VIEW t AS SELECT a, 'new' b FROM old",
        by_a,
        &[],
        &["1x"],
        "new",
    );
    client.query("SET ROLE other");
    assert_eq!(run_unnamed(&mut client, by_a, &[], &["1x"]), "42501 permission denied for view t");
}
