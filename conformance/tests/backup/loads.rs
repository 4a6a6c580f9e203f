//! Tests that a cluster of processes compresses each loaded page once, and that nothing loaded is lost.

use crate::{DataDir, query_restored, run_redoubt, start, verify_archive, wait_until};
use redoubt_conformance::members::{cluster_status, kill_with_sigkill};
use redoubt_conformance::{Server, read_metrics, unused_metrics_port};

const PAGE_BYTES: f64 = 8192.0;
/// Rows that compress by half. The `COPY` gets them from a file.
const ROWS_QUERY: &str = "SELECT n, encode(sha384(n::text::bytea), 'hex') FROM generate_series(1, 600000) n";
const OTHER_LOADS: [&str; 6] = [
    "CREATE TABLE made AS SELECT n, md5(n::text) FROM generate_series(1, 100000) n",
    "ALTER TABLE made ADD noise float8 DEFAULT random()",
    "CREATE INDEX ON made (md5)",
    "CREATE INDEX ON made USING gist (int4range(n, n + 9))",
    "INSERT INTO long SELECT string_agg(md5(n::text), '') FROM generate_series(1, 100000) n",
    "CREATE DATABASE copied",
];
const DIGEST_QUERY: &str = "SELECT (SELECT count(*) || ' ' || sum(hashtext(t) # id) FROM loaded),
    (SELECT sum(hashtext(md5) # n) FROM made), (SELECT md5(v) FROM long)";

/// What a process has compressed and decompressed, in pages.
#[derive(Clone, Copy, Debug)]
struct Work {
    compressed: f64,
    decompressed: f64,
}

impl Work {
    fn read(port: u16) -> Work {
        let [compressed, decompressed] = ["compressed", "decompressed"].map(|what| {
            let names = ["page", "log", "message", "file_cache", "archive"]
                .map(|data| format!("redoubt_{what}_bytes_total{{data=\"{data}\"}}"));
            read_metrics(port, names.each_ref().map(String::as_str)).expect("metrics").iter().sum::<f64>()
        });
        Work { compressed: compressed / PAGE_BYTES, decompressed: decompressed / PAGE_BYTES }
    }

    fn since(self, before: Work) -> Work {
        Work {
            compressed: self.compressed - before.compressed,
            decompressed: self.decompressed - before.decompressed,
        }
    }
}

fn read_metric(port: u16, name: &str) -> f64 {
    read_metrics(port, [name]).expect("metrics")[0]
}

fn relation_pages(server: &Server, name: &str) -> f64 {
    server.psql(&format!("SELECT pg_relation_size('{name}')")).parse::<f64>().expect("a size") / PAGE_BYTES
}

#[test]
fn a_loaded_page_is_compressed_once_and_survives_a_kill_and_a_restore() {
    let (home, port) = (DataDir::new("loads"), unused_metrics_port());
    let address = format!("redoubt.metrics_address=127.0.0.1:{port}");
    let settings = [
        "--processes",
        &address,
        "redoubt.shards=1",
        "redoubt.log_lazy_size=16MB",
        "redoubt.archive_head_lag=8MB",
        "shared_buffers=256MB",
        "restart_after_crash=off",
        "autovacuum=off",
        // This replays every record, and so decompresses it.
        "wal_consistency_checking=",
    ];
    let server = start(&home.0, &settings);
    let rows = home.0.with_file_name("rows");
    server.psql(&format!("COPY ({ROWS_QUERY}) TO '{}'", rows.display()));
    server.psql("CREATE TABLE loaded (id int, t text); CREATE TABLE long (v text)");
    server.psql("ALTER TABLE long ALTER v SET STORAGE external");
    run_redoubt(&["ctl", "backup", "create"], &home.0).expect("a base backup");

    let load =
        || server.psql(&format!("COPY loaded FROM '{}'; COMMIT; SELECT pg_switch_wal()", rows.display()));
    // A first load makes the nodes coalesce the catalogs, so that their pages are not counted.
    load();
    wait_until("all nodes have recycled their first chunk", || {
        let status = cluster_status(&home.0);
        (0..6).all(|node| status["nodes"][node]["chunks_recycled"].as_u64() > Some(0))
    });
    let (pages, node_ports) =
        (relation_pages(&server, "loaded"), [16, 17, 18, 19, 20, 21].map(|at| port + at));
    let (writer_before, nodes_before) = (Work::read(port), node_ports.map(Work::read));
    load();
    wait_until("three nodes have stored half of the new pages", || {
        let has_stored = |port: &&u16| read_metric(**port, "redoubt_images_written_total") > pages * 1.5;
        node_ports.iter().filter(has_stored).count() >= 3
    });
    let writer = Work::read(port).since(writer_before);
    let nodes =
        Vec::from_iter(node_ports.iter().zip(nodes_before).map(|(at, was)| Work::read(*at).since(was)));
    let report = format!("{pages} pages; the writer: {writer:.0?}; the nodes: {nodes:.0?}");
    eprintln!("{report}");
    // The margin is for the table's extent map, the commit, and the server's own background work.
    let margin = pages / 20.0;
    assert!((writer.compressed - pages).abs() < margin && writer.decompressed < margin, "{report}");
    assert!(nodes.iter().all(|node| node.compressed < margin && node.decompressed < margin), "{report}");

    for sql in OTHER_LOADS {
        let read_count = || read_metric(port, "redoubt_compressed_bytes_total{data=\"page\"}") / PAGE_BYTES;
        let before = read_count();
        server.psql(sql);
        assert!(read_count() - before > 100.0, "{sql}: {} images", read_count() - before);
    }
    server.psql("UPDATE loaded SET t = 'changed' WHERE id % 1000 = 0; COMMIT; SELECT pg_switch_wal()");
    let expected = server.psql(DIGEST_QUERY);

    for member in ["writer", "node-1", "node-2", "node-3", "node-4", "node-5", "node-6"] {
        kill_with_sigkill(&home.0, member);
    }
    server.kill();
    verify_archive(&home.0).expect("a sound archive");
    assert_eq!(query_restored(&home.0, &[], DIGEST_QUERY), expected);
    let server = start(&home.0, &["--processes", "redoubt.file_cache_size=0"]);
    assert_eq!(server.psql(DIGEST_QUERY), expected);
    server.assert_integrity();
    assert_eq!(server.stop(), Some(0));
}
