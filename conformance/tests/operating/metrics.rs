//! Tests the metrics of what can run out, and those of storage nodes.

use super::*;
use redoubt_conformance::{PsqlSession, read_metrics, unused_metrics_port};

const MB: f64 = 1024.0 * 1024.0;

#[track_caller]
fn assert_reports_disk_and_memory(port: u16) {
    let names = ["redoubt_disk_free_bytes", "redoubt_disk_size_bytes", "redoubt_memory_resident_bytes"];
    let [free, size, resident] = read_metrics(port, names).unwrap();
    assert!(MB < free && free <= size, "{free} of {size}");
    assert!((MB..4096.0 * MB).contains(&resident), "{resident}");
}

#[test]
fn an_instance_reports_its_limits_and_its_oldest_transactions() {
    let port = unused_port();
    let address = format!("redoubt.metrics_address=127.0.0.1:{port}");
    let server = start(&[&address, "redoubt.memory_limit=3GB", "max_prepared_transactions=2"]);
    let read = |name| read_metrics(port, [name]).unwrap()[0];
    assert_reports_disk_and_memory(port);
    assert_eq!(read("redoubt_memory_limit_bytes"), 3072.0 * MB);
    assert_eq!(read("redoubt_slots_limit_bytes"), -1.0);
    server.psql("ALTER SYSTEM SET max_slot_wal_keep_size = '64MB'");
    server.psql("SELECT pg_reload_conf()");
    wait(|| read("redoubt_slots_limit_bytes") == 64.0 * MB);

    let open = "redoubt_oldest_transaction_seconds";
    let prepared = "redoubt_oldest_prepared_transaction_seconds";
    let [mut old, mut young] = [(); 2].map(|()| PsqlSession::start(&server));
    old.run("BEGIN; CREATE TABLE t ();");
    wait(|| read(open) > 0.5);
    young.run("BEGIN;");
    old.run("SELECT;");
    assert!(read(open) > 0.5);
    assert_eq!(read(prepared), 0.0);
    young.run("COMMIT;");
    assert_eq!(old.run("PREPARE TRANSACTION 'forgotten';"), "00000");
    wait(|| read(open) == 0.0 && read(prepared) > 0.1);
    server.psql("ROLLBACK PREPARED 'forgotten'");
    assert_eq!(read(prepared), 0.0);
}

#[test]
fn the_nodes_of_one_machine_serve_metrics_above_the_ports_of_the_instances() {
    let port = unused_metrics_port();
    let address = format!("-credoubt.metrics_address=127.0.0.1:{port}");
    let arguments = ["--processes", "--copies=3", "-credoubt.shards=1", &address];
    let server = Server::start_with(&scratch_dir("metrics").join("data"), unused_port(), &arguments);
    for node_port in port + 16..port + 19 {
        wait(|| read_metrics(node_port, ["redoubt_log_writes_total"]).is_ok_and(|[writes]| writes > 0.0));
        assert_reports_disk_and_memory(node_port);
        assert_eq!(curl(&format!("http://127.0.0.1:{node_port}/healthz"), &[]), Ok("ok\n".into()));
    }
    assert!(read_metrics(port, ["redoubt_vdl"]).is_ok());
    server.stop();
}

#[test]
fn a_node_leaves_the_port_of_a_later_readers_console_free() {
    let port = unused_metrics_port();
    let metrics = format!("-credoubt.metrics_address=127.0.0.1:{port}");
    let console = format!("-credoubt.console_address=127.0.0.1:{}", port + 15);
    let arguments = ["--processes", "--copies=1", "-credoubt.shards=1", &metrics, &console];
    let server = Server::start_with(&scratch_dir("metrics").join("data"), unused_port(), &arguments);
    assert!(std::net::TcpListener::bind(("127.0.0.1", port + 16)).is_ok());
    server.stop();
}
