//! Soak test with documents, queues, temporary tables and DDL, while reports stay open in another database on the
//! writer and on a reader. No relation, directory or process may be more than a tenth larger in the last third of the
//! run than in the second, and the tables stay within twice their size on PostgreSQL, which gets the same load.

use super::{bytes_on_disk, resident_bytes};
use redoubt_conformance::raw_client::RawClient;
use redoubt_conformance::{
    Server, Suite, TestServer, copy_suite_for_postgres_user, members, pgbench_path, scratch_dir, unused_port,
    unused_port_range,
};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

const SAMPLES_PER_THIRD: usize = 8;
/// Transactions per second, unless `SOAK_RATE` is set. A fixed rate leaves both servers the same garbage.
const DEFAULT_RATE: &str = "100";
/// The length of the run unless `SOAK_MINUTES` is set. Page files and caches are still filling at its end, so it
/// leaves them out.
const SHORT_RUN_MINUTES: usize = 3;
const LOG_BYTES: u64 = 256 << 20;
/// Growth by one extent does not count, since that is more than a tenth of a small relation.
const EXTENT_BYTES: u64 = 128 << 10;

const SCHEMA_SQL: &str = "
    CREATE FUNCTION document(parts int) RETURNS jsonb LANGUAGE sql
        AS 'SELECT jsonb_agg(md5(random()::text)) FROM generate_series(1, parts)';
    CREATE TABLE documents (id int PRIMARY KEY, body jsonb);
    INSERT INTO documents SELECT n, CASE WHEN n <= 200 THEN document(500) END FROM generate_series(1, 5000) n;
    CREATE TABLE queue (id bigserial PRIMARY KEY, due timestamptz DEFAULT clock_timestamp(), payload jsonb);
    CREATE INDEX ON queue (due);
    INSERT INTO queue (payload) SELECT document(CASE n % 10 WHEN 0 THEN 200 ELSE 5 END) FROM generate_series(1, 2000) n;
    CREATE TABLE staging (n int PRIMARY KEY, pad text)";

/// The pgbench scripts, with their weights.
const SCRIPTS: [(&str, u32); 5] = [
    ("\\set id random(1, 200)\nUPDATE documents SET body = document(500) WHERE id = :id;", 20),
    (
        "\\set parts 5 + 195 * (random(0, 9) / 9)\nINSERT INTO queue (payload) VALUES (document(:parts));
         DELETE FROM queue WHERE id = (SELECT id FROM queue ORDER BY due LIMIT 1 FOR UPDATE SKIP LOCKED);",
        70,
    ),
    (
        "CREATE TEMP TABLE work AS SELECT n, repeat('x', 500) FROM generate_series(1, 200) n;
         CREATE INDEX ON work (n);\nDROP TABLE work;",
        4,
    ),
    (
        "CREATE TABLE made_:client_id AS SELECT n, repeat('x', 500) FROM generate_series(1, 200) n;
         ALTER TABLE made_:client_id ADD PRIMARY KEY (n), ADD note text DEFAULT 'none';
         DROP TABLE made_:client_id;",
        3,
    ),
    (
        "BEGIN;\nTRUNCATE staging;
         INSERT INTO staging SELECT n, repeat('x', 500) FROM generate_series(1, 200) n;\nCOMMIT;",
        3,
    ),
];

/// The sizes of the relations. The job's own tables come and go.
const RELATIONS_QUERY: &str = "
    SELECT 'relation ' || coalesce(owner.relname || '.toast', c.relname), pg_relation_size(c.oid)
    FROM pg_class c LEFT JOIN pg_class owner ON owner.reltoastrelid = c.oid WHERE c.relkind IN ('r', 'i', 't')
    UNION ALL SELECT 'total ' || name, pg_total_relation_size(name) FROM unnest('{documents,queue}'::text[]) name";

/// The size in bytes of each thing that is measured.
type Sizes = BTreeMap<String, u64>;

#[test]
fn every_kind_of_storage_levels_off() {
    let minutes: usize =
        std::env::var("SOAK_MINUTES").map_or(SHORT_RUN_MINUTES, |text| text.parse().expect("a number"));
    let home = scratch_dir("soak-mixed");
    // Every run has thirty rounds of autovacuum, and one of thirty minutes has the default interval.
    let naptime: &'static str = format!("autovacuum_naptime={}s", 2 * minutes).leak();
    let server = start_cluster(&home, naptime);
    let postgres = start_postgres(&home, naptime);
    let ports = [server.port, postgres.port];
    for port in ports {
        run(&mut RawClient::open_session(port), "CREATE DATABASE reports");
        run(&mut RawClient::open_session(port), SCHEMA_SQL);
    }
    let mut reports = [server.port, server.port + 1, postgres.port].map(begin_report);
    assert_eq!(run(&mut reports[1], "SELECT pg_is_in_recovery()"), [["t"]]);

    let scripts = write_scripts(&home);
    let mut own = Vec::new();
    let mut reference = Vec::new();
    for _ in 0..3 * SAMPLES_PER_THIRD {
        let seconds = (20 * minutes).div_ceil(SAMPLES_PER_THIRD);
        for load in ports.map(|port| start_load(port, &scripts, seconds)) {
            let output = load.wait_with_output().expect("pgbench ends");
            assert!(
                output.status.success(),
                "{}\n{}",
                String::from_utf8_lossy(&output.stderr),
                server.log_tail()
            );
        }
        own.push(measure_cluster(&server));
        reference.push(measure_relations(postgres.port));
    }
    print_samples("Redoubt", &own);
    print_samples("PostgreSQL", &reference);
    for sizes in own.iter_mut().filter(|_| minutes <= SHORT_RUN_MINUTES) {
        sizes.retain(|name, _| !name.starts_with("directory ") || name.ends_with("meta"));
    }
    for report in &mut reports {
        run(report, "SELECT count(*) FROM pg_class");
    }
    let faults = find_faults(&own, &reference);
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    assert_eq!(server.stop(), Some(0));
}

fn start_cluster(home: &Path, naptime: &str) -> Server {
    let settings = [
        naptime,
        "archive_mode=on",
        "shared_buffers=32MB",
        "redoubt.file_cache_size=32MB",
        &format!("redoubt.log_size={}MB", LOG_BYTES >> 20),
        "redoubt.log_lazy_size=16MB",
        "redoubt.writer_lease_ms=60s",
        "redoubt.reader_timeout_s=120",
    ];
    let mut arguments = vec!["--processes", "--readers=1"];
    arguments.extend(settings.iter().flat_map(|setting| ["-c", *setting]));
    let server = Server::start_with(&home.join("data"), unused_port_range(40), &arguments);
    // The reader address leads to the writer until the reader is up.
    let has_reader =
        || run(&mut RawClient::open_session(server.port + 1), "SELECT pg_is_in_recovery()") == [["t"]];
    assert!((0..900).any(|_| {
        std::thread::park_timeout(std::time::Duration::from_millis(100));
        has_reader()
    }));
    server
}

fn start_postgres(home: &Path, naptime: &'static str) -> TestServer {
    let suite = Suite::fetch().expect("PostgreSQL is there");
    let copy = copy_suite_for_postgres_user(&suite, home).expect("a copy of the suite");
    let mut postgres = TestServer::postgres(&copy, &[], home.join("postgresql"), unused_port());
    postgres.settings = vec![naptime, "autovacuum=on"].leak();
    postgres.start_fresh().expect("PostgreSQL starts");
    postgres
}

/// Runs SQL that must succeed, and returns its rows.
fn run(client: &mut RawClient, sql: &str) -> Vec<Vec<String>> {
    let messages = client.query(sql);
    let error = messages.iter().find(|message| message.kind == b'E').map(|error| error.error_text());
    assert!(error.is_none() && !messages.is_empty(), "{sql}: {error:?}");
    let text = |value: Option<&[u8]>| String::from_utf8_lossy(value.unwrap_or_default()).into_owned();
    let rows = messages.iter().filter(|message| message.kind == b'D');
    rows.map(|row| row.row_values().into_iter().map(text).collect()).collect()
}

fn begin_report(port: u16) -> RawClient {
    // A reader may not have replayed CREATE DATABASE yet.
    let mut client = RawClient::open_session(port);
    while run(&mut client, "SELECT FROM pg_database WHERE datname = 'reports'").is_empty() {}
    let mut report = RawClient::open_session_in_database(port, "reports");
    run(&mut report, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM pg_class");
    report
}

/// Writes the scripts, and returns pgbench's arguments for them.
fn write_scripts(home: &Path) -> Vec<String> {
    let write = |(number, (script, weight)): (usize, (&str, u32))| {
        let path = home.join(format!("{number}.sql"));
        fs::write(&path, script).expect("written");
        format!("--file={}@{weight}", path.display())
    };
    SCRIPTS.into_iter().enumerate().map(write).collect()
}

fn start_load(port: u16, scripts: &[String], seconds: usize) -> Child {
    let rate = std::env::var("SOAK_RATE").unwrap_or_else(|_| DEFAULT_RATE.into());
    let mut command = Command::new(pgbench_path());
    command.args(["-h", "127.0.0.1", "-p", &port.to_string(), "-U", "postgres", "-n", "-c", "4"]);
    command.args(["-R", &rate, "-T", &seconds.to_string()]).args(scripts).arg("postgres");
    command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("pgbench starts")
}

fn measure_relations(port: u16) -> Sizes {
    let rows = run(&mut RawClient::open_session(port), RELATIONS_QUERY);
    rows.into_iter().map(|row| (row[0].clone(), row[1].parse().unwrap_or(0))).collect()
}

/// Measures the relations, each member's process, and each part of each member's directory.
fn measure_cluster(server: &Server) -> Sizes {
    let mut sizes = measure_relations(server.port);
    sizes.insert("process supervisor".into(), resident_bytes(server.pid()));
    let name_of = |path: &Path| path.strip_prefix(&server.dir).expect("within").display().to_string();
    for entry in entries_of(&server.dir).into_iter().filter(|entry| !entry.ends_with("archive")) {
        if !entry.join("pid").exists() {
            sizes.insert(format!("directory {}", name_of(&entry)), bytes_on_disk(&entry));
            continue;
        }
        let member = name_of(&entry);
        let pid = members::member_pid(&server.dir, &member).parse().expect("a number");
        sizes.insert(format!("process {member}"), resident_bytes(pid));
        let is_node = member.starts_with("node");
        for part in entries_of(&if is_node { entry.join("data") } else { entry }) {
            let kind = if is_node && part.ends_with("log") { "log" } else { "directory" };
            sizes.insert(format!("{kind} {}", name_of(&part)), bytes_on_disk(&part));
        }
    }
    sizes
}

fn entries_of(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).expect("a directory").filter_map(|entry| Some(entry.ok()?.path())).collect()
}

/// Returns the median size in one third of the samples. Sizes swing with the rounds of vacuum and of the page cleaner.
fn size_in_third(samples: &[Sizes], third: usize, name: &str) -> u64 {
    let of_third = &samples[third * SAMPLES_PER_THIRD..][..SAMPLES_PER_THIRD];
    let mut sizes = Vec::from_iter(of_third.iter().map(|sizes| sizes.get(name).copied().unwrap_or(0)));
    sizes.sort_unstable();
    sizes[sizes.len() / 2]
}

/// Prints every sample of each size that has changed, with a bar between the thirds.
fn print_samples(server: &str, samples: &[Sizes]) {
    println!("KiB in each sample, on {server}");
    for name in samples.last().expect("there are samples").keys() {
        let kib =
            Vec::from_iter(samples.iter().map(|sizes| (sizes.get(name).unwrap_or(&0) >> 10).to_string()));
        if kib.iter().any(|size| *size != kib[0]) {
            let thirds = Vec::from_iter(kib.chunks(SAMPLES_PER_THIRD).map(|third| third.join(" ")));
            println!("{name:<52} {}", thirds.join(" | "));
        }
    }
}

/// Prints the sizes that have changed, and describes those that break a rule.
fn find_faults(own: &[Sizes], reference: &[Sizes]) -> Vec<String> {
    let mut faults = Vec::new();
    println!("{:<52} {:>9} {:>9} {:>9} {:>10}", "KiB in each third", "first", "second", "last", "PostgreSQL");
    for name in own.last().expect("there are samples").keys() {
        let [first, second, last] = [0, 1, 2].map(|third| size_in_third(own, third, name));
        let on_postgres = size_in_third(reference, 2, name);
        if first != last || name.starts_with("total ") {
            let [first, second, last, on_postgres] =
                [first, second, last, on_postgres].map(|bytes| bytes >> 10);
            println!("{name:<52} {first:>9} {second:>9} {last:>9} {on_postgres:>10}");
        }
        let most =
            if name.starts_with("log ") { LOG_BYTES } else { second + (second / 10).max(EXTENT_BYTES) };
        if last > most {
            faults.push(format!("{name} has grown from {second} to {last} bytes"));
        }
        if name.starts_with("total ") && last > 2 * on_postgres {
            faults.push(format!("{name} has {last} bytes, and {on_postgres} on PostgreSQL"));
        }
    }
    faults
}
