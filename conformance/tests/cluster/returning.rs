//! Tests that changes of roles leave a cluster in its shape: read sessions return to readers, the preferred reader is
//! promoted, and statistics continue.

use crate::{Client, Cluster, INSTANCE_AND_ROLE_QUERY, wait};
use redoubt_conformance::members;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};

const IDENTITY_QUERY: &str = "SELECT pg_backend_pid(), current_setting('my.own', true)";

fn start(readers: usize, more: impl FnOnce(u16) -> Vec<String>) -> Cluster {
    Cluster::start_with(readers, |port| {
        [vec!["--copies=1".into(), "-credoubt.shards=1".into()], more(port)].concat()
    })
}

fn switch_over(cluster: &Cluster, to: u16) {
    assert_eq!(cluster.run(&format!("ctl failover --to {to}")), format!("instance-{to} is the writer"));
    cluster.wait_for_readers();
}

#[track_caller]
fn wait_until_on(client: &mut Client, place: &str) {
    wait(place, || client.run(INSTANCE_AND_ROLE_QUERY).ends_with(place));
}

#[test]
fn a_pool_is_on_readers_after_three_switchovers_and_an_upgrade() {
    let cluster = start(1, |_| Vec::new());
    let mut writer = cluster.connect_writer().with_setup_sql("CREATE TABLE t AS SELECT 0 AS n");
    let mut pool = Vec::from_iter((0..8).map(|n| {
        let mut client =
            cluster.connect_reader().with_setup_sql(&format!("SET my.own = {n}; PREPARE get AS TABLE t"));
        client.run("RESET redoubt.read_consistency");
        (client.run(IDENTITY_QUERY), client)
    }));
    let is_done = AtomicBool::new(false);
    let said = std::thread::scope(|scope| {
        scope.spawn(|| {
            // Half of the pool is busy, and none of those sessions may see the counter go back.
            let mut seen = [0; 4];
            while !is_done.load(Ordering::Relaxed) {
                writer.run("UPDATE t SET n = n + 1");
                for ((_, client), seen) in pool.iter_mut().zip(&mut seen) {
                    let now: u64 = client.run("EXECUTE get").parse().expect("a number");
                    assert!(now >= std::mem::replace(seen, now));
                }
            }
        });
        let said = ["ctl failover", "ctl failover", "ctl failover", "ctl upgrade"].map(|words| {
            let said = cluster.run(words);
            cluster.wait_for_readers();
            said
        });
        is_done.store(true, Ordering::Relaxed);
        said
    });
    assert!(
        said[..3].iter().all(|said| said.ends_with("is the writer")) && said[3].contains("all members run"),
        "{said:?}"
    );
    wait("idle sessions move too", || cluster.instances_with_role("reader")[0]["connections"] == 8);
    for (identity, client) in &mut pool {
        client.assert_result(INSTANCE_AND_ROLE_QUERY, "instance-2|t");
        client.assert_result(IDENTITY_QUERY, identity);
    }
    writer.assert_result(INSTANCE_AND_ROLE_QUERY, "instance-1|f");
}

#[test]
fn a_session_stays_on_the_writer_for_as_long_as_it_cannot_move() {
    // What ties a session to the writer, and what releases it.
    const TIES: [(&str, &str); 6] = [
        ("SELECT pg_advisory_lock(1)", "SELECT pg_advisory_unlock(1)"),
        ("LISTEN news", "UNLISTEN *"),
        ("DECLARE c CURSOR WITH HOLD FOR SELECT 1", "CLOSE c"),
        ("BEGIN", "COMMIT"),
        ("SET default_transaction_isolation = serializable", "RESET default_transaction_isolation"),
        // The reader would refuse this one.
        ("CREATE ROLE a; SET ROLE a; SET LOCAL ROLE NONE; DROP ROLE a", "RESET ROLE"),
    ];
    let cluster = start(1, |_| Vec::new());
    members::send_signal(&cluster.server.dir, "instance-2", "-TERM");
    wait("the reader has stopped", || cluster.instances_with_role("reader").is_empty());
    let connect = |sql| Client::connect(cluster.server.port + 1).with_setup_sql(sql);
    let mut tied = TIES.map(|(tie, _)| connect(tie));
    let mut others =
        [connect("CREATE TEMP TABLE t ()"), cluster.connect_instance(1), cluster.connect_writer()];
    let mut free = connect("SELECT");
    let mut reader = cluster.command("reader --owned").stdin(Stdio::piped()).spawn().expect("it starts");
    cluster.wait_for_readers();
    wait_until_on(&mut free, "|t");
    for (at, (_, release)) in TIES.into_iter().enumerate() {
        for client in tied[at..].iter_mut().chain(&mut others) {
            client.assert_result("SHOW in_hot_standby", "off");
        }
        tied[at].run(release);
        wait_until_on(&mut tied[at], "|t");
    }
    assert!(reader.wait().expect("it stops with its standard input").success());
}

#[test]
fn a_session_returns_only_to_a_reader_that_has_replayed_what_it_has_seen() {
    let cluster = start(1, |_| Vec::new());
    let mut client = Client::connect(cluster.server.port + 1).with_setup_sql("SELECT pg_advisory_lock(1)");
    switch_over(&cluster, 2);
    let mut reader = cluster.connect_instance(1).with_setup_sql("SELECT pg_wal_replay_pause()");
    client.run("SET synchronous_commit = off; CREATE TABLE t AS SELECT 1; SELECT pg_advisory_unlock(1)");
    wait("the reader lags", || {
        client.assert_result(&format!("{INSTANCE_AND_ROLE_QUERY} FROM t"), "instance-2|f");
        cluster.instances_with_role("reader")[0]["lag_us"].as_u64() > Some(3_000_000)
    });
    reader.run("SELECT pg_wal_replay_resume()");
    wait("it moves", || client.run("SELECT pg_is_in_recovery() FROM t") == "t");
}

#[test]
fn sessions_return_to_their_custom_endpoints() {
    let cluster = start(2, |port| {
        vec![format!("--endpoint=first:{}=1", port + 20), format!("--endpoint=both:{}=1,2", port + 21)]
    });
    let mut first = Client::connect(cluster.server.port + 20);
    let mut both = [0; 2].map(|_| Client::connect(cluster.server.port + 21));
    let is_on_writer = both.each_mut().map(|client| client.run(INSTANCE_AND_ROLE_QUERY) == "instance-1|f");
    assert_ne!(is_on_writer[0], is_on_writer[1]);
    switch_over(&cluster, 2);
    wait_until_on(&mut first, "instance-1|t");
    wait_until_on(&mut both[usize::from(is_on_writer[0])], "instance-1|t");
    // This one began on the writer, which its endpoint still leads to.
    both[usize::from(is_on_writer[1])].assert_result(INSTANCE_AND_ROLE_QUERY, "instance-2|f");
}

#[test]
fn the_reader_with_the_lowest_tier_is_promoted() {
    let mut cluster = start(1, |_| Vec::new());
    let mut add = |tier: u8| {
        let words = format!("reader --owned -credoubt.promotion_tier={tier}");
        let reader = cluster.command(&words).stdin(Stdio::piped()).spawn().expect("it starts");
        cluster.reader_count += 1;
        cluster.wait_for_readers();
        reader
    };
    let readers = [add(15), add(0)];
    assert_eq!(cluster.run("ctl failover"), "instance-4 is the writer");
    cluster.wait_for_readers();
    assert!(cluster.run("restart").ends_with("server restarted"));
    cluster.connect_writer().assert_result(INSTANCE_AND_ROLE_QUERY, "instance-4|f");
    switch_over(&cluster, 1);
    cluster.kill("instance-1");
    cluster.connect_writer().assert_result(INSTANCE_AND_ROLE_QUERY, "instance-4|f");
    for mut reader in readers {
        reader.wait().expect("it stops with its standard input");
    }
}

#[test]
fn a_restart_applies_settings_and_keeps_sessions_and_statistics() {
    const COUNTS_QUERY: &str =
        "SELECT calls, rows, idx_scan, idx_tup_read FROM pg_stat_statements, pg_stat_user_indexes
        WHERE query LIKE 'SELECT n FROM t%'";
    let cluster = start(1, |_| vec!["-cshared_preload_libraries=pg_stat_statements".into()]);
    let mut client = cluster.connect_writer().with_setup_sql(
        "CREATE EXTENSION pg_stat_statements; CREATE TABLE t (n int PRIMARY KEY); INSERT INTO t VALUES (1);
         SET enable_seqscan = off",
    );
    let mut reader = cluster.connect_reader().with_setup_sql("SET enable_seqscan = off");
    reader.run("SELECT n FROM t WHERE n = 1");
    (0..2).for_each(|_| drop(client.run("SELECT n FROM t WHERE n = 1")));
    switch_over(&cluster, 2);
    client.assert_result(COUNTS_QUERY, "3|3|3|3");

    client.run("ALTER SYSTEM SET redoubt.max_readers = 3");
    assert!(cluster.run("status").contains("stop the server, and start it again"));
    assert!(cluster.run("restart").contains("a restart cannot change redoubt.max_readers"));
    client.run("ALTER SYSTEM RESET redoubt.max_readers");
    client.run("ALTER SYSTEM SET max_connections = 77");
    assert!(cluster.run("status").contains("which keeps the sessions: redoubt restart"));
    assert!(cluster.run("restart").ends_with("server restarted"));
    client.assert_result(COUNTS_QUERY, "3|3|3|3");
    for client in [&mut client, &mut reader] {
        client.assert_result("SHOW max_connections", "77");
    }
    assert!(!cluster.run("status").contains("restart"));
}

#[test]
fn a_restart_refuses_a_change_of_the_routers_port() {
    let cluster = start(1, |_| Vec::new());
    let port = cluster.server.port;
    let set_port = |port: u16| {
        std::fs::write(cluster.server.dir.join("postgresql.conf"), format!("port = {port}")).expect("written")
    };
    set_port(port);
    assert_eq!(cluster.run("stop"), "server stopped");
    let words = [
        "start",
        "--processes",
        "--readers=1",
        "-cunix_socket_directories=",
        "-credoubt.writer_lease_ms=60s",
    ];
    let _server = members::MemberProcess::run(&cluster.server.dir, &words);
    wait("the reader follows", || cluster.run("status").contains(" reader "));
    set_port(port + 10);
    assert!(cluster.run("restart").contains("a restart cannot change port;"));
    set_port(port);
    assert!(cluster.run("restart").ends_with("server restarted"));
    assert_eq!(cluster.run("stop"), "server stopped");
}
