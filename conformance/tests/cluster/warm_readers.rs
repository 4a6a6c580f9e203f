//! Tests that a restarted reader keeps its file cache, and that a new reader prewarms from the writer's list of pages.

use crate::{Client, Cluster, loopback_address, wait};
use redoubt_conformance::{Server, read_metrics};
use std::process::Stdio;

/// Starts a cluster with a table of 1,000 pages, which is twice `shared_buffers`.
fn start(prewarm: &str) -> Cluster {
    let settings = [
        "shared_buffers=4MB",
        "autovacuum=off",
        "redoubt.executor=row",
        "redoubt.storage_pushdown=off",
        prewarm,
    ];
    let cluster = Cluster::start_with(1, |port| {
        let address = format!("redoubt.metrics_address={}", loopback_address(port + 21));
        settings.into_iter().chain([&*address]).map(|setting| format!("-c{setting}")).collect()
    });
    cluster
        .connect_writer()
        .run("CREATE TABLE t AS SELECT k, 1 AS n, repeat('x', 900) FROM generate_series(1, 8000) k");
    cluster
}

fn read_metric(cluster: &Cluster, id: u16, name: &str) -> f64 {
    read_metrics(cluster.server.port + 20 + id, [name]).map_or(0.0, |[value]| value)
}

/// Scans the table on an instance, and returns the number of pages read from the nodes.
fn scan_and_count_reads(cluster: &Cluster, id: u16, sum: &str) -> f64 {
    wait("it serves", || {
        Client::connect_at(loopback_address(cluster.server.port + 1 + id), "postgres").is_ok()
    });
    let mut session = cluster.connect_instance(id).with_setup_sql("SET redoubt.read_consistency = session");
    let before = read_metric(cluster, id, "redoubt_page_reads_total");
    session.assert_result("SELECT sum(n) FROM t", sum);
    read_metric(cluster, id, "redoubt_page_reads_total") - before
}

#[test]
fn a_reader_keeps_the_pages_that_did_not_change_while_it_was_down() {
    let cluster = start("redoubt.prewarm=off");
    let verified = |times: usize| {
        wait("verified", || {
            Server::read_log(&cluster.server.dir).matches("the file cache is verified").count() == times
        });
    };
    assert!(scan_and_count_reads(&cluster, 2, "8000") > 900.0);
    cluster.connect_writer().run("CREATE TABLE pushes_it_out AS TABLE t; CREATE INDEX ON pushes_it_out (k)");
    cluster.connect_reader().run(
        "SET enable_seqscan = off; SET enable_bitmapscan = off; SELECT sum(n) FROM pushes_it_out WHERE k > 0",
    );
    let (index, pages) = (
        cluster.server.dir.join("instance-2/file_cache/index"),
        read_metric(&cluster, 2, "redoubt_file_cache_pages"),
    );
    wait("the index is saved", || {
        index.metadata().is_ok_and(|file| file.len() as f64 > (pages - 50.0) * 24.0)
    });
    let paused = cluster.pause("instance-2");
    cluster.connect_writer().run("DELETE FROM t WHERE k % 400 = 0");
    cluster.kill("instance-2");
    drop(paused);
    verified(1);
    assert!(scan_and_count_reads(&cluster, 2, "7980") < 200.0, "after a crash");

    cluster.wait_for_readers();
    assert_eq!(cluster.run("ctl failover"), "instance-2 is the writer");
    cluster.connect_writer().run("DELETE FROM t WHERE k % 400 = 100");
    verified(2);
    assert!(scan_and_count_reads(&cluster, 1, "7960") < 500.0, "the writer before");
}

#[test]
fn a_new_reader_fetches_the_pages_that_the_writer_has_cached() {
    let cluster = start("redoubt.prewarm=on");
    let mut reader =
        cluster.command("reader --owned").stdin(Stdio::piped()).spawn().expect("the binary starts");
    wait("it is warm", || read_metric(&cluster, 3, "redoubt_page_reads_total") > 1100.0);
    wait("its file cache fills", || read_metric(&cluster, 3, "redoubt_file_cache_pages") > 500.0);
    scan_and_count_reads(&cluster, 3, "8000");
    drop(reader.stdin.take());
    reader.wait().expect("it ends");
}
