//! Tests the console features that help to diagnose an incident: events, errors and latencies, Top SQL, and the address
//! that follows the writer.

use super::*;
use redoubt_conformance::{PsqlSession, members, unused_port_range};
use std::path::Path;

const UNCLEAN_STOP_MESSAGE: &str = "the previous writer ended without a clean stop";

impl Console {
    /// Starts a cluster, and returns its console at the address that always leads to the current writer.
    fn start_on_writer_port(dir: &Path, arguments: &[&str]) -> Console {
        let port = unused_port_range(21);
        let own = format!("-credoubt.console_address=127.0.0.1:{}", port + 18);
        let writers = format!("-credoubt.writer_console_port={}", port + 20);
        let arguments = [arguments, &[&own, &writers, "-credoubt.writer_lease_ms=60s"]].concat();
        Console {
            server: Server::start_with(dir, port, &arguments),
            url: format!("http://127.0.0.1:{}", port + 20),
        }
    }

    /// Returns the events, newest first, each as `kind, instance: message`.
    fn events(&self) -> Vec<String> {
        let answer = self.request_as("postgres", json!({ "ask": "events" }));
        let line = |event: &Value| {
            let [kind, instance, message] =
                ["kind", "instance", "message"].map(|key| event[key].as_str().unwrap());
            format!("{kind}, {instance}: {message}")
        };
        answer["events"].as_array().into_iter().flatten().map(line).collect()
    }

    #[track_caller]
    fn wait_for_event(&self, line: &str) {
        wait(|| self.events().iter().any(|event| event == line));
    }
}

#[test]
fn events_survive_a_stop_and_a_crash() {
    let dir = scratch_dir("events").join("data");
    let start = || Console::start_on_writer_port(&dir, &["--copies=1", "-carchive_mode=on"]);
    let console = start();
    console.wait_for_event("backup, writer: a base backup is done");
    run_ctl(&console.server, "snapshot create first");
    console.server.psql("CREATE ROLE ann LOGIN");
    assert_contains(
        &console.request_as("ann", json!({ "ask": "events" })).to_string(),
        "403 must be a member of pg_monitor",
    );
    assert_eq!(console.server.stop(), Some(0));

    let console = start();
    console.wait_for_event("restart, writer: stopped");
    let mut events = console.events();
    assert!(events.contains(&"backup, writer: created snapshot \"first\"".into()), "{events:?}");
    events.retain(|event| event.starts_with("restart"));
    let started = "restart, writer: started as the writer";
    assert_eq!(events, [started, "restart, writer: stopped", started]);
    // Once a statement appears, the history thread has run, and the following commit makes its records durable.
    console.server.psql("SELECT 1 AS shown");
    console.wait_for_statement("SELECT $1 AS shown", 1);
    console.server.psql("DROP ROLE ann");
    console.server.kill();

    start().wait_for_event(&format!("restart, writer: {UNCLEAN_STOP_MESSAGE}"));
}

#[test]
fn a_clone_of_a_running_server_lists_no_crash() {
    let home = scratch_dir("events");
    let original = Console::start_on_writer_port(&home.join("data"), &["--copies=1", "-carchive_mode=on"]);
    original.wait_for_event("backup, writer: a base backup is done");
    let dir = home.join("clone");
    assert_contains(&run_ctl(&original.server, &format!("clone {}", dir.display())), "cloned at");

    let clone = Console::start_on_writer_port(&dir, &[]);
    // Once a statement appears, the history thread has run at least once.
    clone.server.psql("SELECT 1 AS shown");
    clone.wait_for_statement("SELECT $1 AS shown", 1);
    let events = clone.events().join("\n");
    assert_contains(&events, "backup, writer: first start after a clone");
    assert_eq!(events.matches("started as the writer").count(), 2, "{events}");
    assert!(!events.contains(UNCLEAN_STOP_MESSAGE), "{events}");
}

#[test]
fn the_console_address_follows_the_writer_and_lists_failovers() {
    let dir = scratch_dir("events").join("data");
    let console = Console::start_on_writer_port(&dir, &["--processes", "--copies=1", "--readers=1"]);
    let wait_for_writer = |name: &str| {
        wait(|| {
            let about = console.request_as("postgres", json!({ "ask": "about" }));
            about["instance"] == name && about["is_reader"] == false
        });
    };
    wait_for_writer("instance-1");
    console.wait_for_event("restart, instance-2: started as a reader");
    assert_contains(&run_ctl(&console.server, "failover"), "instance-2 is the writer");
    wait_for_writer("instance-2");
    console.wait_for_event("restart, instance-1: started as a reader");
    let mut events = console.events();
    events.retain(|event| event.starts_with("failover"));
    assert_eq!(events, ["failover, instance-2: promoted", "failover, instance-1: stepping down"]);

    console.server.psql("CREATE TABLE durable ()");
    members::send_signal(&dir, "instance-2", "-KILL");
    wait_for_writer("instance-1");
    console.wait_for_event(&format!("failover, instance-1: {UNCLEAN_STOP_MESSAGE}"));
    console.wait_for_event("failover, instance-1: promoted");
    console.wait_for_event("failover, instance-2: promoted");
    console.server.stop();
}

#[test]
fn a_server_without_a_router_or_metrics_lists_a_dead_node() {
    let dir = scratch_dir("events").join("data");
    let console = Console::start_on_writer_port(&dir, &["--processes", "-crestart_after_crash=off"]);
    members::send_signal(&dir, "node-3", "-KILL");
    console.wait_for_event("repair, writer: storage node 3 is down");
    console.server.stop();
}

#[test]
fn an_invalid_writer_console_port_is_rejected_at_startup() {
    let (dir, port) = (scratch_dir("events").join("data"), unused_port_range(20));
    let own = format!("-credoubt.console_address=127.0.0.1:{}", port + 18);
    let writers = format!("-credoubt.writer_console_port={}", port + 18);
    let refusal = |arguments: &[&str]| Server::start_expecting_failure(&dir, port, arguments).stderr;
    assert_contains(&refusal(&[&writers]), "redoubt.writer_console_port needs redoubt.console_address");
    assert_contains(&refusal(&[&writers, &own]), "redoubt.writer_console_port needs a port of its own");
    let readers = format!("-credoubt.writer_console_port={}", port + 19);
    assert_contains(&refusal(&[&readers, &own, "--processes", "--readers=1"]), "are the instances' consoles");
}

#[test]
fn errors_connections_and_latencies_are_charted_and_statements_are_found() {
    let console = Console::start_on_writer_port(&scratch_dir("events").join("data"), &["--copies=1"]);
    let mut sessions = [(); 2].map(|()| PsqlSession::start(&console.server));
    assert_eq!(sessions[0].run("SELECT 1 / 0;"), "22012");
    assert_eq!(sessions[1].run("DO 'BEGIN RAISE deadlock_detected; END';"), "40P01");
    sessions[0].run("SELECT pg_sleep(0.5);");
    sessions[0].run("SELECT generate_series(1, 100) AS many;");
    sessions[0].run(&"SELECT 1 AS often;".repeat(30));
    console.wait_for_statement("SELECT $1 AS often", 30);

    let load = |sort: &str, search: &str| {
        console
            .request_as("postgres", json!({ "ask": "load", "window_s": 110, "sort": sort, "search": search }))
    };
    let values =
        |line: &Value| Vec::from_iter(line.as_array().expect("a line").iter().filter_map(Value::as_f64));
    let answer = load("load", "");
    assert_eq!(answer["bar_s"], 1);
    let chart = |name: &str| values(&answer["charts"][name]["writer"]);
    assert_eq!(["errors_per_s", "deadlocks_per_s"].map(|name| chart(name).iter().sum::<f64>()), [2.0, 1.0]);
    assert!(chart("connections").iter().any(|count| *count >= 2.0), "{answer}");
    assert!(values(&answer["percentiles_ms"]["p99"]).iter().any(|ms| *ms > 400.0), "{answer}");
    console.server.psql("CREATE ROLE ann LOGIN");
    assert_eq!(console.request_load("ann", "wait").get("percentiles_ms"), Some(&Value::Null));

    let first = |sort, search| load(sort, search)["statements"][0]["query"].clone();
    assert_eq!(first("calls", "AS"), "SELECT $1 AS often");
    assert_contains(&first("rows_per_call", "").to_string(), "AS many");
    assert_eq!(first("calls", "PG_SLEEP postgres"), "SELECT pg_sleep($1)");
    assert_eq!(first("calls", "often many"), Value::Null);
    assert_contains(&load("unknown", "").to_string(), "422");
}

#[test]
fn a_node_that_restarts_at_once_is_listed_once() {
    let dir = scratch_dir("events").join("data");
    let console = Console::start_on_writer_port(&dir, &["--processes", "--copies=1", "--readers=1"]);
    console.wait_for_event("restart, instance-2: started as a reader");
    members::send_signal(&dir, "node-1", "-KILL");
    console.wait_for_event("repair, instance-1: storage node 1 has restarted");
    // The reader's statement arrives after any event that it recorded when it connected to the node again.
    console.server.psql("SET synchronous_commit = remote_apply; CREATE TABLE t AS SELECT 1 AS v");
    let reader_port = (console.server.port + 1).to_string();
    let read = || console.server.psql_command().args(["-p", &reader_port, "-c", "TABLE t"]).output().unwrap();
    wait(|| read().status.success());
    console.wait_for_statement("TABLE t", 1);
    assert_eq!(console.events().iter().filter(|event| event.contains("has restarted")).count(), 1);
    console.server.stop();
}
