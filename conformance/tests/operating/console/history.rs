//! Tests the history that the console stores, and who may see it.

use super::*;
use redoubt_conformance::{PsqlSession, ShiftedClock, members, unused_port_range};
use std::path::Path;

const WEEK_S: u32 = 7 * 86_400;

impl Console {
    /// Starts a cluster in `dir`, and returns the console of one of its instances.
    fn start_in(dir: &Path, arguments: &[&str], instance: u16) -> Console {
        let port = unused_port_range(20);
        let address = format!("-credoubt.console_address=127.0.0.1:{}", port + 18);
        let server = Server::start_with(
            dir,
            port,
            &[arguments, &[&address, "-credoubt.writer_lease_ms=60s"]].concat(),
        );
        Console { server, url: format!("http://127.0.0.1:{}", port + 17 + instance) }
    }

    pub(super) fn request_as(&self, role: &str, body: Value) -> Value {
        self.log_in(role, "", "postgres")
            .and_then(|ticket| self.request(&ticket, body))
            .unwrap_or_else(|error| json!({ "error": error }))
    }

    pub(super) fn request_load(&self, role: &str, by: &str) -> Value {
        self.request_as(role, json!({ "ask": "load", "window_s": WEEK_S, "by": by }))
    }

    /// Waits until a statement has exactly `calls` calls, and returns its row.
    #[track_caller]
    pub(super) fn wait_for_statement(&self, query: &str, calls: u64) -> Value {
        let mut found = None;
        wait(|| {
            let load = self.request_load("postgres", "wait");
            let mut rows = load["statements"].as_array().into_iter().flatten();
            found = rows.find(|row| row["query"] == query && row["calls"] == calls).cloned();
            found.is_some()
        });
        found.unwrap()
    }

    fn fetch_statement_plan(&self, role: &str, statement: &Value) -> Value {
        let plan = statement["plans"].as_object().unwrap().keys().next().expect("a plan");
        let mut question = statement.clone();
        (question["ask"], question["plan"]) = ("plan".into(), plan.parse::<u32>().unwrap().into());
        self.request_as(role, question)
    }
}

#[test]
fn statements_and_plans_survive_a_restart() {
    let dir = scratch_dir("history").join("data");
    let console = Console::start_in(&dir, &[], 1);
    console.server.psql("CREATE ROLE ann LOGIN; CREATE TABLE t AS SELECT generate_series(1, 9) AS private");
    console
        .server
        .psql(&String::from_iter((1..=5).map(|n| format!("SELECT private FROM t WHERE private <= {n};"))));
    let query = "SELECT private FROM t WHERE private <= $1";
    let before = console.wait_for_statement(query, 5);
    assert_eq!(console.server.stop(), Some(0));

    let console = Console::start_in(&dir, &[], 1);
    let after = console.wait_for_statement(query, 5);
    assert_eq!((&after, &after["rows"]), (&before, &json!(15)));
    let hidden = console.request_load("ann", "statement");
    assert_eq!(
        json!([
            hidden["statements"],
            hidden["layers"],
            hidden["charts"],
            console.fetch_statement_plan("ann", &after)
        ]),
        json!([[], [], null, null])
    );
    console.server.psql("GRANT pg_read_all_stats TO ann; DROP TABLE t");
    assert_contains(&console.request_load("ann", "wait").to_string(), query);
    assert_contains(&console.fetch_statement_plan("ann", &after).to_string(), "Seq Scan on t");
    for (window_s, to_s) in [(0, 0), (u64::MAX, u64::MAX), (u64::MAX, 1)] {
        let load = console.request_as("ann", json!({ "ask": "load", "window_s": window_s, "to_s": to_s }));
        assert!(load["bars"].as_u64().is_some_and(|bars| (1..=121).contains(&bars)), "{load}");
    }
}

#[test]
fn statement_call_counts_include_open_and_ended_sessions() {
    let console = Console::start_in(&scratch_dir("history").join("data"), &[], 1);
    let calls =
        |name| String::from_iter((8..11).map(|n| format!("WITH {name} AS (SELECT {n}, '{n}') SELECT;")));
    let mut open = PsqlSession::start(&console.server);
    open.run(&(calls("w1") + &calls("w2")));
    // This many distinct statements make the session evict the first one.
    let others = String::from_iter((1..=300).map(|blanks| format!("SELECT{}1 x;", " ".repeat(blanks))));
    console.server.psql(&(calls("w1") + &others));
    console.wait_for_statement("WITH w1 AS (SELECT $1, $2) SELECT", 6);
    console.wait_for_statement("WITH w2 AS (SELECT $1, $2) SELECT", 3);
    console.wait_for_statement("SELECT $1 x", 300);
}

#[test]
fn printing_a_plan_waits_for_no_transaction() {
    let console = Console::start_in(&scratch_dir("history").join("data"), &[], 1);
    let mut open = PsqlSession::start(&console.server);
    for setting in ["isolation = serializable", "read_only = on", "deferrable = on"] {
        assert_eq!(open.run(&format!("ALTER DATABASE postgres SET default_transaction_{setting};")), "00000");
    }
    open.run("BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT;");
    console.server.psql("BEGIN READ WRITE; CREATE TABLE t AS SELECT 1; COMMIT");
    open.run("SELECT FROM pg_am;");
    let ticket = console.log_in("postgres", "", "template1").unwrap();
    let load = || console.request(&ticket, json!({ "ask": "load", "window_s": WEEK_S })).unwrap();
    wait(|| load().to_string().contains("SELECT FROM pg_am"));
}

#[test]
fn console_statement_history_survives_a_killed_writer() {
    let dir = scratch_dir("history").join("data");
    let console = Console::start_in(&dir, &["--processes", "--copies=1", "--readers=1"], 2);
    console.server.psql("SELECT pg_sleep(2)");
    console.wait_for_statement("SELECT pg_sleep($1)", 1);
    members::send_signal(&dir, "instance-1", "-KILL");
    wait(|| console.server.try_psql("SHOW redoubt.instance").is_ok_and(|name| name == "instance-2"));
    console.server.psql("SELECT pg_sleep(2)");
    let before = console.wait_for_statement("SELECT pg_sleep($1)", 2);
    console.server.stop();

    let console = Console::start_in(&dir, &["--processes", "--readers=1"], 2);
    assert_eq!(console.wait_for_statement("SELECT pg_sleep($1)", 2), before);
    let layers = console.request_load("postgres", "instance")["layers"].to_string();
    ["instance-1", "instance-2"].into_iter().for_each(|name| assert_contains(&layers, name));
    console.server.stop();
}

#[test]
fn load_history_survives_a_cluster_pause() {
    let dir = scratch_dir("history").join("data");
    let console = Console::start_in(
        &dir,
        &["--processes", "--copies=1", "--readers=1", "-credoubt.pause_after_s=3"],
        1,
    );
    console.server.psql("SELECT 1 AS before_pause");
    wait(|| members::cluster_status(&dir)["instances"] == json!([]));
    let mut awake = PsqlSession::start(&console.server);
    awake.run("SELECT;");
    console.wait_for_statement("SELECT $1 AS before_pause", 1);
    console.server.stop();
}

#[test]
fn history_is_shown_at_the_resolutions_of_a_day_and_a_week() {
    const HOUR_S: u64 = 3600;
    const DAY_S: u64 = 24 * HOUR_S;
    let dir = scratch_dir("history").join("data");
    let clock = ShiftedClock::unshifted();
    let start_at = |offset_s: u64| {
        clock.shift(offset_s.cast_signed());
        let address = format!("127.0.0.1:{}", unused_port());
        let port = unused_port();
        let mut command =
            Server::command(&dir, port, &["--copies=1", &format!("-credoubt.console_address={address}")]);
        clock.apply_to(&mut command);
        Console { server: Server::start_from_command(command, &dir, port), url: format!("http://{address}") }
    };
    // Runs a statement three times, and returns the server's time.
    let run = |console: &Console, name: &str| -> u64 {
        console.server.psql(&format!("SELECT 1 AS ran_{name};").repeat(3));
        console.wait_for_statement(&format!("SELECT $1 AS ran_{name}"), 3);
        console.server.psql("SELECT extract(epoch FROM now())::int8").parse().unwrap()
    };
    let [days_ago_s, hours_ago_s] =
        [(0, "days"), (3 * DAY_S - 5 * HOUR_S, "hours")].map(|(offset_s, name)| {
            let console = start_at(offset_s);
            let at_s = run(&console, name);
            assert_eq!(console.server.stop(), Some(0));
            at_s
        });
    // Returns the width of a period's bars, and the names of its statements.
    let shown = |console: &Console, window_s: u64, to_s: Option<u64>| {
        let question = json!({ "ask": "load", "window_s": window_s, "to_s": to_s, "search": "ran_" });
        let load = console.request_as("postgres", question);
        let rows = load["statements"].as_array().unwrap_or_else(|| panic!("{load}"));
        assert!(rows.iter().all(|row| row["calls"] == 3), "{load}");
        let memory = load["charts"]["memory_bytes"]["writer"].as_array().into_iter().flatten();
        assert!(memory.filter(|bytes| bytes.is_number()).count() >= rows.len(), "{load}");
        let mut names =
            Vec::from_iter(rows.iter().filter_map(|row| row["query"].as_str()?.split("ran_").nth(1)));
        names.sort_unstable();
        format!("{} s: {}", load["bar_s"], names.join(" "))
    };

    let console = start_at(3 * DAY_S);
    run(&console, "now");
    for (window_s, to_s, expected) in [
        (HOUR_S, None, "30 s: now"),
        (DAY_S, None, "1200 s: hours now"),
        (7 * DAY_S, None, "7200 s: days hours now"),
        (1200, Some(hours_ago_s + 600), "60 s: hours"),
        (1200, Some(days_ago_s + 600), "600 s: days"),
        (DAY_S, Some(hours_ago_s - HOUR_S), "1200 s: "),
    ] {
        assert_eq!(shown(&console, window_s, to_s), expected);
    }
    assert_eq!(console.server.stop(), Some(0));
    assert_eq!(shown(&start_at(8 * DAY_S), 7 * DAY_S, None), "7200 s: hours now");
}
