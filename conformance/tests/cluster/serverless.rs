//! Tests automatic pausing, and scaling the number of readers and the capacity with the load.

use super::*;
use redoubt_conformance::{read_metrics, unused_port};

fn wait_until_paused(cluster: &Cluster) {
    wait("no instance runs", || {
        members::cluster_status(&cluster.server.dir)["instances"] == serde_json::json!([])
    });
}

#[test]
fn an_idle_cluster_pauses_and_the_next_client_is_served() {
    let api_port = unused_port();
    let cluster =
        Cluster::start(1, &["redoubt.pause_after_s=2", &format!("redoubt.data_api_port={api_port}")]);
    let mut client = cluster.connect_writer().with_setup_sql("CREATE TABLE t (v int)");
    client.run("SELECT pg_sleep(3)");
    cluster.wait_for_readers();
    assert_eq!(cluster.run("ctl failover"), "instance-2 is the writer");
    let pauses = || Server::read_log(&cluster.server.dir).matches("pausing").count();
    let before = pauses();
    drop(client.with_setup_sql("SET synchronous_commit = off").with_setup_sql("INSERT INTO t VALUES (1)"));

    // These connections arrive while the writer is stopping.
    wait("it pauses", || pauses() > before);
    let port = cluster.server.port;
    std::thread::scope(|scope| {
        for port in [port, port, port + 1] {
            scope.spawn(move || Client::connect(port).assert_result("TABLE t", "1"));
        }
    });

    wait_until_paused(&cluster);
    let key = cluster
        .run("ctl access-key create postgres")
        .replace("AWS_ACCESS_KEY_ID=", "")
        .replace("\nAWS_SECRET_ACCESS_KEY=", ":");
    let mut curl = Command::new("curl");
    curl.args(["-q", "-sf", "--noproxy", "*", "--aws-sigv4", "aws:amz:local:rds-data", "-u", &key]);
    curl.args(["-d", r#"{"sql": "UPDATE t SET v = 2"}"#, &format!("http://127.0.0.1:{api_port}/Execute")]);
    assert!(curl.output().expect("curl is installed").status.success());
    cluster.wait_for_readers();
    cluster.connect_reader().assert_result("TABLE t", "2");
    wait_until_paused(&cluster);
}

#[test]
fn readers_are_added_for_connections_and_removed_without_closing_any() {
    let cluster = Cluster::start(
        1,
        &["redoubt.max_readers=2", "redoubt.reader_connections=2", "redoubt.scale_down_after_s=1"],
    );
    wait("a reader serves", || cluster.instances_with_role("reader").len() == 1);
    let crowd = [(); 7].map(|()| cluster.connect_reader());
    wait("another serves", || cluster.connect_reader().run(INSTANCE_AND_ROLE_QUERY) == "instance-3|t");
    let mut last = cluster.connect_instance(3);
    drop(crowd);
    wait("it gets no more clients", || {
        (0..2).all(|_| cluster.connect_reader().run(INSTANCE_AND_ROLE_QUERY) == "instance-2|t")
    });
    last.run("SELECT pg_sleep(4)");
    drop(last);
    wait("it has gone", || cluster.instances_with_role("reader").len() == 1);
    assert!(!Server::read_log(&cluster.server.dir).contains("instance-4"));
}

#[test]
fn the_buffer_pool_grows_with_the_load_and_shrinks_again() {
    let port = redoubt_conformance::unused_metrics_port();
    let address = format!("redoubt.metrics_address=127.0.0.1:{port}");
    let cluster = Cluster::start(
        0,
        &[
            "redoubt.min_capacity=0.002",
            "redoubt.max_capacity=0.02",
            "redoubt.scale_down_after_s=2",
            &address,
        ],
    );
    let size = || read_metrics(port, ["redoubt_capacity_units", "redoubt_buffer_pages"]).expect("metrics");
    let mut client = cluster.connect_writer().with_setup_sql(
        "CREATE TABLE t WITH (fillfactor = 10) AS SELECT repeat('x', 900) FROM generate_series(1, 3000)",
    );
    // Use the row executor, because the column cache would serve the query without reading pages.
    client.run("SET redoubt.executor = row");
    wait("it is at its most", || {
        client.assert_result("SELECT count(*) FROM t", "3000");
        matches!(size(), [0.02, 2000.0..2700.0])
    });
    wait("it is at its least", || matches!(size(), [0.002, ..300.0]));
    client.assert_result("SELECT count(*) FROM t", "3000");
}
