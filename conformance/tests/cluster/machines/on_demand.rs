//! Tests multi-machine clones and restores that read their pages on demand from the parent's archive.

use super::loopback::{LoopbackCluster, assert_fails_with};
use crate::{Client, loopback_address, wait};
use redoubt_conformance::s3::{
    ACCESS_KEY_ID, ProxyMode, S3Server, SECRET_ACCESS_KEY, TrafficCounts, set_credentials,
};
use redoubt_conformance::{Server, redoubt_binary, report_skipped, unused_port};
use std::fs;
use std::net::TcpListener;

const DIGEST_QUERY: &str = "SELECT count(*), sum(hashtext(n || noise::text)) FROM t";

/// Starts three storage nodes that have no volume yet, and a parent cluster named `old`. Each row of the parent has its
/// own page. The parent's last change exists only in the log.
fn start_nodes_and_parent_cluster(archive: &str, rows: u32) -> (LoopbackCluster, Server) {
    let mut site = LoopbackCluster::new();
    site.zones = "abc";
    site.start("etcd");
    let init = format!(
        "cluster init --copies 3 --segment-pages 16384 --metadata etcd://{}",
        loopback_address(site.etcd_port())
    );
    let token = site.run(&init).expect("a token");
    let steps = site.root_dir.display().to_string();
    let environment = [
        ("REDOUBT_JOIN", &*token),
        ("REDOUBT_TEST_STEPS", &*steps),
        ("AWS_ACCESS_KEY_ID", ACCESS_KEY_ID),
        ("AWS_SECRET_ACCESS_KEY", SECRET_ACCESS_KEY),
        ("NO_PROXY", "127.0.0.1"),
    ];
    site.environment.extend(environment.map(|(name, value)| (name, value.to_owned())));
    site.start("n1 n2 n3");
    site.extra_arguments = "-cautovacuum=off".into();
    let (dir, port, location) =
        (site.root_dir.join("old"), unused_port(), format!("-credoubt.archive_location={archive}"));
    let mut command =
        Server::command(&dir, port, &["--copies=1", "-carchive_mode=on", "-cautovacuum=off", &location]);
    set_credentials(&mut command);
    let old = Server::start_from_command(command, &dir, port);
    old.psql(&format!(
        "CREATE TABLE t (n int PRIMARY KEY, noise bytea, filler char(400) DEFAULT '') WITH (fillfactor = 10);
         INSERT INTO t SELECT n, string_agg(sha512(random()::text::bytea), '')
         FROM generate_series(1, {rows}) n, generate_series(1, 5) GROUP BY n ORDER BY n; COMMIT; SELECT pg_switch_wal()"
    ));
    site.run("ctl backup create --full -D old").expect("a base backup");
    old.psql("UPDATE t SET noise = 'later' WHERE n = 7; COMMIT; SELECT pg_switch_wal()");
    (site, old)
}

fn clone_command(site: &LoopbackCluster, from: &str) -> String {
    format!("ctl clone i1 --on-demand --if-missing -D {from} --join {}", site.environment["REDOUBT_JOIN"])
}

/// Calls `begin`, and returns once the process that it starts has paused at `step`.
fn run_until_step<T>(
    site: &mut LoopbackCluster,
    step: &str,
    begin: impl FnOnce(&mut LoopbackCluster) -> T,
) -> T {
    let waiting = site.root_dir.join("waiting");
    let _none_waited = fs::remove_file(&waiting);
    fs::write(site.root_dir.join(step), "").expect("written");
    let begun = begin(site);
    wait(step, || waiting.exists());
    begun
}

/// Runs SQL directly on one instance, regardless of its role.
fn query_instance(site: &LoopbackCluster, instance: u16, sql: &str) -> Result<String, String> {
    Client::connect_at(loopback_address(site.port(instance) + 2), "postgres")?.try_run(sql)
}

fn wait_until_rows_match_parent(site: &LoopbackCluster, instance: u16, old: &Server) {
    let expected = Ok(old.psql(DIGEST_QUERY));
    wait("an instance has the parent's rows", || query_instance(site, instance, DIGEST_QUERY) == expected);
}

fn run_on_parent_and_clone(site: &LoopbackCluster, instance: u16, old: &Server, sql: &str) {
    old.psql(sql);
    wait(sql, || site.try_sql(instance, sql).is_ok());
}

fn retention_hold_count(site: &LoopbackCluster) -> usize {
    site.run("ctl backup list -D old")
        .expect("a list")
        .lines()
        .filter(|line| line.starts_with("hold"))
        .count()
}

fn set_and_reload(old: &Server, assignment: &str) {
    old.psql(&format!("ALTER SYSTEM SET {assignment}"));
    old.psql("SELECT pg_reload_conf()");
}

#[test]
fn two_instances_serve_queries_at_the_same_cost_with_ten_times_the_data() {
    let Some(store) = S3Server::start() else { return };
    let [small, large] = [3000, 30_000].map(|rows: u32| {
        let prefix = format!("{rows}-rows");
        let (mut site, _old) =
            start_nodes_and_parent_cluster(&store.proxied_url(&prefix).0.to_string_lossy(), rows);
        let (url, link) = store
            .proxied_url_with_shared_mode(TcpListener::bind(loopback_address(0)).expect("a port"), &prefix);
        *link.lock().expect("no panic") = ProxyMode::CountTraffic(TrafficCounts::default());
        site.run(&clone_command(&site, &url.to_string_lossy())).expect("cloned");
        for id in [1, 2] {
            site.start(&format!("i{id}"));
            wait("it answers", || {
                query_instance(&site, id, "SELECT noise = 'later' FROM t WHERE n = 7").as_deref() == Ok("t")
            });
        }
        let ProxyMode::CountTraffic(traffic) = *link.lock().expect("no panic") else { unreachable!() };
        traffic
    });
    println!("{small:?}\n{large:?}");
    // A full copy would fetch 53 more objects for each instance.
    assert!(large.requests <= small.requests + 12 && large.bytes <= small.bytes * 3 / 2);
}

#[test]
fn a_clone_survives_kills_and_its_parents_retention_time() {
    let (mut site, old) = start_nodes_and_parent_cluster("archive", 3000);
    let exists = |site: &LoopbackCluster, pattern: &str| site.run_shell(&format!("ls -d {pattern}")).is_ok();
    let base = site.run_shell("ls old/archive/*/bases/* | tail -1").expect("a base backup");
    set_and_reload(&old, "redoubt.archive_head_lag = '64kB'");
    old.psql("UPDATE t SET noise = sha512(noise); COMMIT; SELECT pg_switch_wal()");
    wait("there is a head", || exists(&site, "old/archive/*/head/*/index/*"));
    let checkpoint = site.run_shell("ls old/archive/*/head/*/index/* | tail -1").expect("a checkpoint");
    old.psql("DELETE FROM t WHERE n = 8");
    let clone = clone_command(&site, "old");
    for step in ["origin-made", "origin-shared", "directory-finished"] {
        let mut killed = run_until_step(&mut site, step, |site| {
            site.command(redoubt_binary(), &clone).spawn().expect("it starts")
        });
        killed.kill().and_then(|()| killed.wait()).expect("it ends");
    }
    site.run(&clone).expect("cloned");
    assert_eq!(retention_hold_count(&site), 1);
    site.run("ctl backup create --full -D old").expect("a base backup");
    set_and_reload(&old, "redoubt.archive_retention = '1s'");
    wait("its moment expires", || !exists(&site, &base) && !exists(&site, &checkpoint));
    assert_fails_with(site.run("ctl backup destroy -D old/archive"), "a clone still reads");

    site.start("i1");
    run_on_parent_and_clone(&site, 1, &old, "DELETE FROM t WHERE n % 100 = 1");
    site.start("i2");
    wait_until_rows_match_parent(&site, 2, &old);
    site.kill("i1");
    run_on_parent_and_clone(&site, 2, &old, "DELETE FROM t WHERE n % 100 = 2");
    site.run_shell("rm i1/origin/index/*").expect("an instance loses its index");
    site.start("i1");
    wait_until_rows_match_parent(&site, 1, &old);
    assert!(!exists(&site, "i?/origin/images") && !exists(&site, "old/archive/*/snapshots/*"));

    let held = site.run_shell("ls old/archive/*/images/*-19-0 | head -1").expect("images");
    site.run("ctl detach -D n1").expect("detached");
    for pattern in ["i?/origin", "old/archive/*/origins/*", "old/archive/*/holds/*", &held] {
        wait(pattern, || !exists(&site, pattern));
    }
    site.start("i3");
    (1..=3).for_each(|instance| wait_until_rows_match_parent(&site, instance, &old));
}

/// Checks that a clone's retention hold can be released by giving the clone's name. The hold keeps the parent's archive
/// from expiring data that the clone needs. The Kubernetes operator releases it this way when the clone is deleted.
#[test]
fn a_retention_hold_is_released_by_the_clones_name() {
    let (site, _old) = start_nodes_and_parent_cluster("archive", 10);
    site.run(&clone_command(&site, "old")).expect("cloned");
    let list = site.run("ctl backup list -D old").expect("a list");
    let name = &list[list.find("clone-").expect("the clone's name")..][.."clone-".len() + 16];
    let release = |name: &str| site.run(&format!("ctl backup release {name} -D old/archive"));
    assert_fails_with(release("clone-x"), "expected a hold's number");
    assert!(release("clone-0123456789abcdef").expect("no error").contains("has no hold"));
    assert_eq!(retention_hold_count(&site), 1);
    assert!(release(name).expect("released").contains("has released"));
    assert_eq!(retention_hold_count(&site), 0);
}

#[test]
fn a_damaged_archive_head_retained_by_a_clone_is_rebuilt_only_once() {
    let (site, old) = start_nodes_and_parent_cluster("archive", 3000);
    let checkpoint = || site.run_shell("ls old/archive/*/head/*/index/* | head -1").unwrap_or_default();
    // Each scrub pass reports an object once.
    let passes = || {
        let log = Server::read_log(&site.root_dir.join("old"));
        let findings = log.lines().filter_map(|line| line.split_once("the scrub has found damage"));
        findings.map(|(_, object)| log.matches(object).count()).max().unwrap_or(0)
    };
    set_and_reload(&old, "redoubt.archive_head_lag = '64kB'");
    old.psql("UPDATE t SET noise = sha512(noise); COMMIT; SELECT pg_switch_wal()");
    wait("there is a head", || !checkpoint().is_empty());
    site.run(&clone_command(&site, "old")).expect("cloned");
    let damaged = site.run_shell("ls old/archive/*/head/*/index/*").expect("checkpoints");
    site.run_shell("truncate -c -s 1 old/archive/*/head/*/{changes,images}/*").expect("damaged");
    set_and_reload(&old, "redoubt.archive_scrub_rate = '1GB'");
    set_and_reload(&old, "redoubt.archive_retention = '5min'");
    // Until the first pass has removed the damaged head, that head may gain checkpoints.
    wait("the first pass is over", || passes() >= 2);
    let mut sound = String::new();
    wait("it is made again", || {
        sound = checkpoint();
        !sound.is_empty() && !damaged.contains(&sound)
    });
    let before = passes();
    wait("two more passes", || passes() >= before + 2);
    assert_eq!(checkpoint(), sound);
}

#[test]
fn a_full_restore_does_not_resume_an_on_demand_restore() {
    let (mut site, old) = start_nodes_and_parent_cluster("archive", 100);
    let whole = "restore --if-missing -D i1 --from old";
    let on_demand = format!("{whole} --on-demand");
    let mut killed = run_until_step(&mut site, "volume-filled", |site| {
        site.command(redoubt_binary(), &on_demand).spawn().expect("it starts")
    });
    killed.kill().and_then(|()| killed.wait()).expect("it ends");
    assert_fails_with(site.run(whole), "--on-demand has begun");
    site.run(&on_demand).expect("restored");
    site.start("i1");
    wait_until_rows_match_parent(&site, 1, &old);
}

#[test]
fn objects_written_by_root_belong_to_the_owner_of_the_archive() {
    let (site, old) = start_nodes_and_parent_cluster("archive", 100);
    old.kill();
    if site.run_shell("chown -R 65534 old/archive").is_err() {
        return report_skipped("a clone of root's", "it needs root");
    }
    site.run(&clone_command(&site, "old/archive")).expect("cloned");
    assert_eq!(site.run_shell("find old/archive/*/origins -uid 0").as_deref(), Ok(""));
}

/// Checks that a complete local copy of the data that a clone shares with its parent is kept. Instances of release
/// 0.4.0 create such copies.
#[test]
fn a_complete_local_copy_of_the_clone_base_is_kept() {
    let (mut site, old) = start_nodes_and_parent_cluster("archive", 100);
    let expected = old.psql(DIGEST_QUERY);
    old.kill();
    site.run(&clone_command(&site, "old/archive")).expect("cloned");
    site.run("ctl clone whole --copies 1 -D old/archive").expect("cloned");
    site.run_shell("rm -r i1/origin && mv whole/origin i1").expect("moved");
    site.start("i1");
    assert_eq!(site.run_sql(DIGEST_QUERY), expected);
    assert!(site.root_dir.join("i1/origin/images").exists());
}

#[test]
fn a_missing_archive_object_is_named_in_the_error() {
    let (mut site, old) = start_nodes_and_parent_cluster("archive", 3000);
    site.run(&clone_command(&site, "old")).expect("cloned");
    // The catalogs occupy the first 16 parts.
    let path = site.run_shell("ls old/archive/*/images/*-19-0 | tail -1").expect("images");
    let name = &path[path.find("images/").expect("a folder")..];
    let expected = Ok(old.psql(DIGEST_QUERY));
    // Kill the parent, because its scrub would repair the object.
    old.kill();
    site.run_shell(&format!("mv {path} lost")).expect("moved");
    site.start("i1");
    site.run_sql("SELECT");
    let error = site.try_sql(1, DIGEST_QUERY).expect_err("no pages");
    assert!(error.starts_with("XX001") && error.contains(name), "{error}");
    let status = || site.run("ctl status -D i1").expect("a status");
    wait("the status names it", || status().contains(name));
    let verify = format!("{} ctl backup verify -D old | grep 'for hold'", redoubt_binary().display());
    assert!(site.run_shell(&verify).expect("a finding").contains(name));
    assert_fails_with(site.run("ctl detach -D i1"), name);
    site.run_shell(&format!("mv lost {path}")).expect("moved");
    wait("it is read again", || site.try_sql(1, DIGEST_QUERY) == expected);
    wait("the clone is detached", || !status().contains("origin"));
}

#[test]
fn a_restore_continues_filling_its_nodes_after_a_failover() {
    let Some(store) = S3Server::start() else { return };
    let (mut site, old) =
        start_nodes_and_parent_cluster(&store.proxied_url("restored").0.to_string_lossy(), 3000);
    let (url, link) = store.proxied_url("restored");
    site.run(&format!("restore --on-demand -D i1 --from {}", url.display())).expect("restored");
    run_until_step(&mut site, "clone-partly-detached", |site| site.start("i1"));
    run_on_parent_and_clone(&site, 1, &old, "DELETE FROM t WHERE n % 100 = 1");
    site.start("i2");
    wait_until_rows_match_parent(&site, 2, &old);
    fs::write(site.root_dir.join("clone-detached"), "").expect("written");
    site.kill("i1");
    run_on_parent_and_clone(&site, 2, &old, "DELETE FROM t WHERE n % 100 = 2");
    wait("the second writer has filled the nodes", || !site.root_dir.join("clone-detached").exists());
    site.kill("i2");
    assert_eq!(retention_hold_count(&site), 1);
    site.start("i1");
    wait("the third releases the hold", || retention_hold_count(&site) == 0);
    link(ProxyMode::Down);
    site.start("i2");
    (1..=2).for_each(|instance| wait_until_rows_match_parent(&site, instance, &old));
}
