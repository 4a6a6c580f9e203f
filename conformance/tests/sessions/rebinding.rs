//! Tests that no state leaks from one Bind to the next, although a prepared statement reuses its bindings and execution
//! state.

use super::{query_summary, response_summary, start};
use redoubt_conformance::Server;
use redoubt_conformance::raw_client::{Message, RawClient, encode_message};

const RANGE_QUERY: &str = "SELECT id, word FROM t WHERE id >= $1 ORDER BY id LIMIT 3";

fn encode_parse(name: &str, sql: &str) -> Vec<u8> {
    encode_message(b'P', format!("{name}\0{sql}\0\0\0").as_bytes())
}

/// Builds a Bind message with one text parameter.
fn encode_bind(portal: &str, statement: &str, value: &str, result_formats: &[u8]) -> Vec<u8> {
    let mut body = format!("{portal}\0{statement}\0\0\0\0\x01").into_bytes();
    body.extend((value.len() as u32).to_be_bytes());
    body.extend(value.bytes());
    body.extend([0, result_formats.len() as u8]);
    body.extend(result_formats.iter().flat_map(|format| [0, *format]));
    encode_message(b'B', &body)
}

fn encode_execute(portal: &str, limit: u8) -> Vec<u8> {
    encode_message(b'E', &[portal.as_bytes(), &[0, 0, 0, 0, limit]].concat())
}

fn send_and_sync(client: &mut RawClient, messages: &[Vec<u8>]) -> Vec<Message> {
    client.send_bytes(&[messages.concat(), encode_message(b'S', b"")].concat());
    client.read_until_ready()
}

/// Starts a server and a session in which statement `s` has run often enough for all of its state to be cached.
fn start_with_prepared(name: &str, sql: &str) -> (Server, RawClient) {
    let server = start(name, &["-c", "plan_cache_mode=force_generic_plan", "-c", "max_connections=1100"]);
    server.psql(
        "CREATE TABLE t (id int PRIMARY KEY, word text);
         INSERT INTO t SELECT i, md5(i::text) FROM generate_series(1, 5000) i; ANALYZE t",
    );
    let mut client = RawClient::open_session(server.port);
    assert_eq!(response_summary(&send_and_sync(&mut client, &[encode_parse("s", sql)])), "");
    for _ in 0..3 {
        send_and_sync(&mut client, &[encode_bind("", "s", "1", &[]), encode_execute("", 0)]);
    }
    (server, client)
}

#[test]
fn each_bind_can_request_different_result_formats() {
    let (_server, mut client) =
        start_with_prepared("formats", "SELECT id AS a, id + 1 AS b FROM t WHERE id = $1");
    let cases: [(&[u8], [u8; 2]); 6] = [
        (&[1], [1, 1]),
        (&[], [0, 0]),
        (&[0, 1], [0, 1]),
        (&[1, 0], [1, 0]),
        (&[0], [0, 0]),
        (&[1, 1], [1, 1]),
    ];
    for (asked, formats) in cases {
        let answer = send_and_sync(
            &mut client,
            &[encode_bind("", "s", "7", asked), encode_message(b'D', b"P\0"), encode_execute("", 0)],
        );
        // The description of a field with a one-letter name takes 20 bytes, and ends with its format code.
        assert_eq!([answer[1].body[21], answer[1].body[41]], formats);
        let value = |n: u8, format: u8| if format == 1 { vec![0, 0, 0, n] } else { vec![b'0' + n] };
        assert_eq!(
            answer[2].row_values(),
            [Some(&value(7, formats[0])[..]), Some(&value(8, formats[1])[..])]
        );
        let described = send_and_sync(&mut client, &[encode_message(b'D', b"Ss\0")]);
        assert_eq!([described[1].body[21], described[1].body[41]], [0, 0]);
    }
    assert_eq!(
        response_summary(&send_and_sync(&mut client, &[encode_bind("", "s", "7", &[0, 0, 0])])),
        "08P01"
    );
}

#[test]
fn portals_of_one_statement_suspend_and_resume_independently() {
    let (_server, mut client) = start_with_prepared("row-limits", RANGE_QUERY);
    query_summary(&mut client, "BEGIN");
    for (messages, expected) in [
        (
            vec![encode_bind("a", "s", "10", &[]), encode_bind("b", "s", "65", &[1]), encode_execute("a", 1)],
            "10 s",
        ),
        (vec![encode_execute("b", 1), encode_execute("a", 1)], r"\x00\x00\x00A s 11 s"),
        (vec![encode_bind("", "s", "30", &[]), encode_execute("", 2)], "30 31 s"),
        (
            vec![
                encode_bind("", "s", "40", &[]),
                encode_execute("", 3),
                encode_execute("", 3),
                encode_execute("", 0),
            ],
            "40 41 42 s",
        ),
        (
            vec![
                encode_parse("", "DELETE FROM t WHERE id = $1"),
                encode_bind("", "", "12", &[]),
                encode_execute("", 0),
            ],
            "",
        ),
        (vec![encode_bind("", "s", "11", &[]), encode_execute("", 0), encode_execute("a", 0)], "11 13 14 12"),
        (vec![encode_execute("a", 0), encode_execute("b", 1)], r"\x00\x00\x00B s"),
    ] {
        assert_eq!(response_summary(&send_and_sync(&mut client, &messages)), expected);
    }
    query_summary(&mut client, "ROLLBACK");
    assert_eq!(
        response_summary(&send_and_sync(
            &mut client,
            &[encode_bind("", "s", "11", &[]), encode_execute("", 0)]
        )),
        "11 12 13"
    );
}

#[test]
fn messages_may_be_split_at_every_byte() {
    let (_server, mut client) = start_with_prepared("split", RANGE_QUERY);
    let round = [
        encode_bind("", "s", "20", &[0]),
        encode_message(b'D', b"P\0"),
        encode_execute("", 0),
        encode_message(b'S', b""),
    ]
    .concat();
    for cut in 1..round.len() {
        // The response to the preceding complete round shows that the server has read up to the split point.
        for piece in [&[&round, &round[..cut]].concat(), &round[cut..]] {
            client.send_bytes(piece);
            assert_eq!(response_summary(&client.read_until_ready()), "20 21 22", "cut at {cut}");
        }
    }
}

fn resident_bytes(server: &Server) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).expect("the server runs");
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).expect("Linux reports it");
    line.trim_end_matches("kB").trim().parse::<usize>().expect("a number") * 1024
}

#[test]
fn idle_statements_of_a_thousand_sessions_stay_small() {
    const SESSION_COUNT: usize = 1000;
    const STATEMENT_COUNT: usize = 100;
    const MAX_BYTES_PER_IDLE_STATEMENT: usize = 24 << 10;
    let (server, _client) = start_with_prepared("idle-statements", RANGE_QUERY);
    let before = resident_bytes(&server);
    let mut clients = Vec::from_iter((0..SESSION_COUNT).map(|_| RawClient::open_session(server.port)));
    for client in &mut clients {
        let messages = (0..STATEMENT_COUNT).flat_map(|n| {
            let sql =
                format!("SELECT id, {n} FROM t WHERE id BETWEEN $1 AND $1 + 49 ORDER BY word OFFSET 49");
            let run = [encode_bind("", &n.to_string(), "1", &[]), encode_execute("", 0)].concat();
            [encode_parse(&n.to_string(), &sql), run.repeat(3)]
        });
        let answer = send_and_sync(client, &Vec::from_iter(messages));
        assert_eq!(answer.iter().filter(|message| message.kind == b'D').count(), 3 * STATEMENT_COUNT);
    }
    let each_bytes = resident_bytes(&server).saturating_sub(before) / (SESSION_COUNT * STATEMENT_COUNT);
    println!("{each_bytes} bytes for each idle statement");
    assert!(each_bytes < MAX_BYTES_PER_IDLE_STATEMENT, "{each_bytes} bytes for each idle statement");
}

#[test]
fn bound_dml_needs_the_privileges_of_the_role_that_executes_it() {
    let (_server, mut client) = start_with_prepared("bound_role", "UPDATE t SET word = '' WHERE id = $1");
    query_summary(&mut client, "BEGIN; CREATE ROLE visitor");
    send_and_sync(&mut client, &[encode_bind("p", "s", "2", &[])]);
    query_summary(&mut client, "SET ROLE visitor");
    let answer = response_summary(&send_and_sync(&mut client, &[encode_execute("p", 0)]));
    assert!(answer.contains("42501"), "{answer}");
}
