//! Records the checksums of all tables at many moments of a load with DDL, VACUUM and kills. Queries of the past and
//! branches must give the same checksums. `PAST_MOMENTS` sets the number of moments of the long test.

use super::{Session, start_with_past};
use crate::point_in_time::{number_from_env, pgbench_command};
use crate::{DataDir, run_redoubt, start, wait_until};
use redoubt_conformance::Server;
use redoubt_conformance::members::{is_running, kill_with_sigkill, member_pid};
use redoubt_conformance::raw_client::RawClient;
use std::process::Child;

/// In the order in which TPC-B locks them.
const TABLES: [&str; 6] =
    ["pgbench_accounts", "pgbench_tellers", "pgbench_branches", "pgbench_history", "changing", "parted"];
const SCHEMA: &str = "
    CREATE TABLE pgbench_accounts (aid int PRIMARY KEY, bid int, abalance int DEFAULT 0);
    CREATE TABLE pgbench_tellers (tid int PRIMARY KEY, tbalance int DEFAULT 0);
    CREATE TABLE pgbench_branches (bid int PRIMARY KEY, bbalance int DEFAULT 0);
    CREATE TABLE pgbench_history (tid int, bid int, aid int, delta int, mtime timestamp);
    INSERT INTO pgbench_accounts SELECT generate_series(1, 100000, 20);
    INSERT INTO pgbench_tellers SELECT generate_series(1, 10); INSERT INTO pgbench_branches VALUES (1);
    CREATE TABLE changing (id int, v text); CREATE TABLE parted (k int, v float8) PARTITION BY HASH (k);
    CREATE TABLE part_0 PARTITION OF parted FOR VALUES WITH (modulus 2, remainder 0);
    CREATE TABLE part_1 PARTITION OF parted FOR VALUES WITH (modulus 2, remainder 1)";
/// One of these runs before each moment. `#` is the moment's number.
const COMMANDS: [&str; 10] = [
    "ALTER TABLE changing ADD c# int DEFAULT #",
    "VACUUM",
    "ALTER TABLE changing ALTER id TYPE numeric",
    "DROP TABLE part_0; CREATE TABLE part_0 PARTITION OF parted FOR VALUES WITH (modulus 2, remainder 0)",
    "TRUNCATE pgbench_history",
    "ALTER TABLE changing DROP v, ADD v text; CREATE INDEX ON changing (id)",
    "VACUUM FULL pgbench_tellers, changing",
    "DROP TABLE changing; CREATE TABLE changing (v text, id int)",
    "UPDATE pgbench_accounts SET bid = # WHERE aid % 3 = 0",
    "VACUUM FREEZE",
];

/// A moment, and the checksums of the tables at it.
type Record = (String, String);

/// The clients of TPC-B, which end when this is dropped.
struct Load(Child);

impl Load {
    fn start(server: &Server) -> Load {
        Load(
            pgbench_command(server, &["-n", "-c", "2", "-R", "200", "-T", "86400"])
                .spawn()
                .expect("pgbench runs"),
        )
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        let _may_have_ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn a_few_moments_around_a_kill_have_their_checksums() {
    let home = DataDir::new("past-checksums");
    let (mut server, mut db) = start_with_past(&home, &[]);
    db.run(SCHEMA);
    let mut records = Vec::new();
    record_moments(&server, &mut records, 2);
    server.kill();
    server = start(&home.0, &[]);
    record_moments(&server, &mut records, 3);
    check_moments(&server, &[server.port], &records);
}

#[test]
fn moments_of_a_load_with_kills_and_failovers_have_their_checksums() {
    const ROUNDS: usize = 5;
    let count = number_from_env("PAST_MOMENTS").unwrap_or(200);
    let home = DataDir::new("past-failovers");
    let patient = ["redoubt.writer_lease_ms=60s", "redoubt.reader_timeout_s=120"];
    let (server, mut db) = start_with_past(&home, &[&["--processes", "--readers=1"], &patient[..]].concat());
    db.run(SCHEMA);
    let (mut records, reader_port) = (Vec::new(), server.port + 1);
    for round in 1..=ROUNDS {
        let load = record_moments(&server, &mut records, count * round / ROUNDS);
        let writer = server.psql("SELECT aurora_db_instance_identifier()");
        let victim = if round % 2 == 1 { writer.clone() } else { format!("node-{round}") };
        let pid = member_pid(&home.0, &victim).parse().expect("a number");
        kill_with_sigkill(&home.0, &victim);
        wait_until("the member ends", || !is_running(pid));
        wait_until("there is a writer", || server.try_psql("UPDATE pgbench_branches SET bid = 1").is_ok());
        wait_until("there is a reader", || {
            let mut psql = server.psql_command();
            let output =
                psql.args(["-p", &reader_port.to_string(), "-Atc", "SELECT pg_is_in_recovery()"]).output();
            output.expect("psql runs").stdout == b"t\n"
        });
        drop(load);
        if round == 2 {
            run_redoubt(&["ctl", "backup", "create"], &home.0).expect("a base backup");
        }
    }
    check_moments(&server, &[server.port, reader_port], &records);
}

/// Records moments until there are `count`. Returns the load, which is still running.
fn record_moments(server: &Server, records: &mut Vec<Record>, count: usize) -> Load {
    let (load, mut db) = (Load::start(server), Session::open(server.port));
    for number in records.len()..count {
        db.run(&COMMANDS[number % COMMANDS.len()].replace('#', &number.to_string()));
        db.run(
            "DELETE FROM changing WHERE random() < 0.3; INSERT INTO parted SELECT n, random() FROM generate_series(1, 20) n;
             INSERT INTO changing (id, v) SELECT n, string_agg(md5(random()::text), '')
             FROM generate_series(1, 20) n, generate_series(1, n * n) GROUP BY n",
        );
        let history = "SELECT count(*) FROM pgbench_history";
        let before = db.run(history);
        wait_until("the load goes on", || db.run(history) != before);
        db.run(&format!("BEGIN; LOCK {} IN SHARE MODE", TABLES.join(", ")));
        let checksums = db.run(&checksum_query(""));
        // This transaction is in progress at the moment, and commits right after it.
        db.run("UPDATE parted SET v = -v");
        records.push((db.mark(), checksums));
        db.run("COMMIT");
    }
    load
}

/// Reads each moment at one of the ports in turn, and through a branch.
fn check_moments(server: &Server, ports: &[u16], records: &[Record]) {
    let mut parent = Session::open(server.port);
    for ((moment, checksums), port) in records.iter().zip(ports.iter().cycle()) {
        let mut db = Session { moment: moment.clone(), ..Session::open(*port) };
        assert_eq!(&db.run(&checksum_query("THEN_")), checksums, "the past at {moment}, port {port}");
        parent.run(&format!("SELECT redoubt_create_branch('copy', as_of => '{moment}')"));
        db.client = RawClient::open_session_in_database(server.port, "postgres@copy");
        assert_eq!(&db.run(&checksum_query("")), checksums, "the branch at {moment}");
        parent.run("SELECT redoubt_drop_branch('copy')");
    }
}

/// The checksums cover the names, the order and the values of all columns.
fn checksum_query(clause: &str) -> String {
    let of_table = |table| {
        format!(
            "SELECT '{table}', count(*), sum(hashtextextended(to_json(t)::text, 0)) FROM {table} {clause} t"
        )
    };
    TABLES.map(of_table).join(" UNION ALL ") + " ORDER BY 1"
}
