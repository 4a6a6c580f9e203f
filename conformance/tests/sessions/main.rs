//! Tests sessions as drivers and operators use them: concurrency, the wire protocol and settings.

mod commit_timestamps;
mod concurrent_sessions;
mod configuration;
mod error_routines;
mod newer_dumps;
mod online_changes;
mod origins;
mod plans;
mod portals;
mod protocol;
mod rebinding;
mod replication;
mod row_locks;
mod serializable;
mod server_log;
mod stale_definitions;
mod system_views;
mod two_phase;
mod versioned_configuration;

use redoubt_conformance::raw_client::{Message, RawClient};
use redoubt_conformance::{Server, scratch_dir, unused_port};
use std::time::{Duration, Instant};

fn start(name: &str, arguments: &[&str]) -> Server {
    Server::start_with(&scratch_dir(name).join("data"), unused_port(), arguments)
}

/// Summarizes a response: the first value of each row, the code of each error, and `s` for a suspended portal.
fn response_summary(answer: &[Message]) -> String {
    let word = |message: &Message| match message.kind {
        b'D' => message.row_values().first()?.map(|value| value.escape_ascii().to_string()),
        b'E' => message.error_field(b'C'),
        b's' => Some("s".into()),
        _ => None,
    };
    answer.iter().filter_map(word).collect::<Vec<_>>().join(" ")
}

fn query_summary(client: &mut RawClient, sql: &str) -> String {
    response_summary(&client.query(sql))
}

/// Sends a query without waiting for its response.
fn send_query(client: &mut RawClient, sql: &str) {
    assert!(client.send(b'Q', format!("{sql}\0").as_bytes()));
}

fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !condition() {
        assert!(Instant::now() < deadline, "it never came about: {what}");
    }
}
