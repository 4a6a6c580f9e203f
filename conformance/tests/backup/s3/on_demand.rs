//! Tests single-machine clones and restores that read from a bucket on demand. `cluster/machines/on_demand.rs` covers
//! several machines.

use super::bind_listener;
use crate::{
    DataDir, count_backup_entries, create_clone, location_setting, restore, run_redoubt, start,
    start_with_env, wait_until,
};
use redoubt_conformance::Server;
use redoubt_conformance::s3::{ProxyMode, S3Server, TrafficCounts};
use std::fs;
use std::path::Path;
use std::thread;

const ON_DEMAND_ARGS: [&str; 2] = ["--on-demand", "--copies=1"];
/// A table in which each row has its own page, with 320 incompressible bytes.
const CREATE_TABLE_SQL: &str =
    "CREATE TABLE t (n int PRIMARY KEY, noise bytea, filler char(400) DEFAULT '') WITH (fillfactor = 10)";
const DIGEST_QUERY: &str = "SELECT count(*), sum(hashtext(n || noise::text)) FROM t";

fn start_parent(home: &DataDir, url: &Path) -> Server {
    let server = start(&home.0, &["--copies=1", &location_setting(url), "autovacuum=off"]);
    server.psql(CREATE_TABLE_SQL);
    server
}

fn grow_and_back_up(parent: &Server, rows: u32) {
    parent.psql(&format!(
        "INSERT INTO t SELECT n, string_agg(sha512(random()::text::bytea), '')
         FROM generate_series((SELECT count(*) + 1 FROM t), {rows}) n, generate_series(1, 5) GROUP BY n ORDER BY n;
         COMMIT; SELECT pg_switch_wal()"
    ));
    run_redoubt(&["ctl", "backup", "create", "--full"], &parent.dir).expect("a base backup");
    parent.psql("UPDATE t SET noise = 'later' WHERE n = 7; COMMIT; SELECT pg_switch_wal()");
}

/// Starts a server whose background work pauses at `step`.
fn start_paused_at(home: &DataDir, step: &str) -> Server {
    let steps = home.0.with_file_name(step);
    fs::create_dir(&steps).and_then(|()| fs::write(steps.join(step), "")).expect("written");
    let settings = ["archive_mode=off", "autovacuum=off", "shared_buffers=8MB", "redoubt.file_cache_size=0"];
    let server = start_with_env(&home.0, &settings, |command| command.env("REDOUBT_TEST_STEPS", &steps));
    wait_until(step, || steps.join("waiting").exists());
    server
}

fn restore_on_demand(url: &Path) -> DataDir {
    let home = DataDir::new("restored");
    restore(url, &ON_DEMAND_ARGS, &home.0).expect("restored");
    home
}

#[test]
fn the_first_query_costs_the_same_with_ten_times_the_data() {
    let Some(store) = S3Server::start() else { return };
    let (home, (url, link)) =
        (DataDir::new("parent"), store.proxied_url_with_shared_mode(bind_listener(), "sizes"));
    let parent = start_parent(&home, &store.proxied_url("sizes").0);
    let cost = |make: &dyn Fn() -> DataDir| {
        *link.lock().expect("no panic") = ProxyMode::CountTraffic(TrafficCounts::default());
        let home = make();
        assert_eq!(
            start_paused_at(&home, "clone-opened").psql("SELECT noise = 'later' FROM t WHERE n = 7"),
            "t"
        );
        let ProxyMode::CountTraffic(traffic) = *link.lock().expect("no panic") else { unreachable!() };
        traffic
    };
    let [small, large] = [3000, 30_000].map(|rows| {
        grow_and_back_up(&parent, rows);
        [
            cost(&|| create_clone(&url, &ON_DEMAND_ARGS)),
            cost(&|| restore_on_demand(&url)),
            cost(&|| create_clone(&url, &["--copies=1"])),
        ]
    });
    println!("{small:?}\n{large:?}");
    let is_level = |at: usize| {
        [large[at].requests <= small[at].requests + 8, large[at].bytes <= small[at].bytes * 3 / 2]
    };
    assert_eq!([0, 1, 2].map(is_level), [[true; 2], [true; 2], [false; 2]]);
}

#[test]
fn a_restore_serves_queries_while_it_fills_its_nodes() {
    let Some(store) = S3Server::start() else { return };
    let (home, (url, link)) =
        (DataDir::new("parent"), store.proxied_url_with_shared_mode(bind_listener(), "filling"));
    let (parent, link) =
        (start_parent(&home, &store.proxied_url("filling").0), || link.lock().expect("no panic"));
    // This exceeds the 64 MB that are cached uncompressed.
    grow_and_back_up(&parent, 12_000);
    let new = restore_on_demand(&url);
    let server = start_paused_at(&new, "clone-opened");
    let row = |n: u32| server.try_psql(&format!("SELECT length(noise) FROM t WHERE n = {n}"));
    assert_eq!([row(1), row(6000)], [Ok("320".into()), Ok("320".into())]);

    // One session waits for the bucket, while another reads a page from a part that is already local.
    *link() = ProxyMode::BlockImageDownload;
    thread::scope(|scope| {
        let waiting = scope.spawn(|| row(9000));
        wait_until("a download waits", || *link() == ProxyMode::Blocked);
        assert!(row(6001).is_ok() && !waiting.is_finished());
        *link() = ProxyMode::Healthy;
    });
    *link() = ProxyMode::Down;
    assert!(server.try_psql(DIGEST_QUERY).expect_err("no bucket").contains("s3://backups/filling"));
    *link() = ProxyMode::Healthy;
    wait_until("the bucket is read again", || server.try_psql(DIGEST_QUERY).is_ok());
    let change_both = |server: &Server, sql: &str| {
        let sql = format!("{sql}; {DIGEST_QUERY}");
        assert_eq!(server.psql(&sql), parent.psql(&sql));
    };
    change_both(&server, "DELETE FROM t WHERE n % 100 = 1");
    assert_eq!(origin_cache_size_mb(&server), 64);

    server.kill();
    let server = start_paused_at(&new, "clone-partly-detached");
    change_both(&server, "UPDATE t SET noise = 'new' WHERE n % 100 = 2");
    let server = start(&server.kill(), &["archive_mode=off"]);
    wait_until("it detaches itself", || !new.0.join("origin").exists());
    assert_eq!(count_backup_entries(&url, "holds"), 0);
    *link() = ProxyMode::Down;
    let server = start(&server.kill(), &["archive_mode=off", "redoubt.file_cache_size=0"]);
    assert_eq!(server.psql(DIGEST_QUERY), parent.psql(DIGEST_QUERY));
    server.assert_integrity();
}

/// Returns the total size, in megabytes, of the files that a server has open in its `origin` directory, which holds a
/// clone's base image. Each file is rounded up to a multiple of 4 MB.
fn origin_cache_size_mb(server: &Server) -> u64 {
    let open = fs::read_dir(format!("/proc/{}/fd", server.pid())).expect("a process").flatten();
    let is_in_origin = |file: &fs::DirEntry| {
        fs::read_link(file.path()).is_ok_and(|path| path.starts_with(server.dir.join("origin")))
    };
    open.filter(is_in_origin)
        .flat_map(|file| fs::metadata(file.path()))
        .map(|file| file.len().div_ceil(4 << 20) * 4)
        .sum()
}

#[test]
fn the_archive_head_of_a_large_volume_keeps_up_with_localized_writes() {
    let Some(store) = S3Server::start() else { return };
    let (home, (url, _link)) = (DataDir::new("parent"), store.proxied_url("head"));
    let parent = start_parent(&home, &url);
    grow_and_back_up(&parent, 20_000);
    crate::set_and_reload(&parent, "redoubt.archive_head_lag", "1MB");
    // A sixteenth of the volume is 10 MB.
    parent.psql("CREATE TABLE u AS SELECT repeat('x', 1800) FROM generate_series(1, 2500); COMMIT; SELECT pg_switch_wal()");
    wait_until("a clone has less than half of that log to sort", || {
        let child = create_clone(&url, &ON_DEMAND_ARGS);
        let sorted =
            ["changes", "images"].iter().flat_map(|kind| fs::read_dir(child.0.join("origin").join(kind)));
        // The fourth field of a file name is the size of its content.
        let bytes = |file: fs::DirEntry| file.file_name().to_str()?.split('-').nth(3)?.parse::<u64>().ok();
        sorted.flatten().flatten().filter_map(bytes).sum::<u64>() < 2 << 20
    });
}
