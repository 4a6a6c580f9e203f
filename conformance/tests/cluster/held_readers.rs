//! Tests readers whose replay is paused or waits for a lock: what monitors see, and that commits continue.

use crate::{Client, Cluster, wait};
use redoubt_conformance::{Server, members};

/// Each way to hold up replay: the SQL for the reader, the SQL for the writer, and how the cause is described.
const HOLDS: [(&str, &str, &str); 2] = [
    ("SELECT pg_wal_replay_pause()", "SELECT", "its replay is paused"),
    ("BEGIN; TABLE locked", "ALTER TABLE locked ADD n int", "its replay waits for a lock"),
];

/// Starts a cluster with a log of 128 MB, and holds up its reader. Returns a session of the writer and of the reader.
fn start_with_held_reader(on_reader: &str, on_writer: &str) -> (Cluster, Client, Client) {
    let arguments =
        ["--copies=1", "-credoubt.log_size=128MB", "-credoubt.shards=1", "-cmax_standby_streaming_delay=-1"];
    let cluster = Cluster::start_with(1, |_| arguments.map(String::from).into());
    let mut writer =
        cluster.connect_writer().with_setup_sql("CREATE TABLE t (i int); CREATE TABLE locked ()");
    cluster.connect_reader().run("TABLE t");
    let mut reader = cluster.connect_instance(2).with_setup_sql(on_reader);
    writer.run(on_writer);
    wait("replay is held up", || {
        cluster.instances_with_role("reader").iter().any(|reader| reader["replay_hold"].is_string())
    });
    reader.assert_result("SELECT pg_is_in_recovery()", "t");
    (cluster, writer, reader)
}

#[test]
fn a_held_reader_keeps_receiving_and_the_status_names_the_cause() {
    for (on_reader, on_writer, cause) in HOLDS {
        let (cluster, mut writer, mut reader) = start_with_held_reader(on_reader, on_writer);
        for _ in 0..2 {
            writer.run("INSERT INTO t SELECT generate_series(1, 10000)");
            let lsn = writer.run("SELECT pg_current_wal_lsn()");
            let on_standby =
                format!("SELECT pg_last_wal_receive_lsn() >= '{lsn}', pg_last_wal_replay_lsn() < '{lsn}'");
            wait("the reader receives", || reader.run(&on_standby) == "t|t");
            let on_primary = format!(
                "SELECT write_lsn >= '{lsn}', flush_lsn >= '{lsn}', replay_lsn < '{lsn}', flush_lag < replay_lag
                 FROM pg_stat_replication"
            );
            wait("the writer knows", || writer.run(&on_primary) == "t|t|t|t");
        }
        wait("the status names the cause", || {
            members::cluster_status(&cluster.server.dir)["troubles"].to_string().contains(cause)
        });
        let troubles = members::cluster_status(&cluster.server.dir)["troubles"].to_string();
        let remedy = format!("pg_terminate_backend({})", reader.run("SELECT pg_backend_pid()"));
        assert_eq!(troubles.contains(&remedy), on_reader.starts_with("BEGIN"), "{troubles}");
        reader.run("ROLLBACK; SELECT pg_wal_replay_resume()");
        wait("it catches up", || reader.run("SELECT count(*) FROM t") == "20000");
    }
}

#[test]
fn a_held_reader_is_restarted_before_small_commits_fill_the_log() {
    // A commit takes 4 kB of the log, of which six chunks of 16 MB are for records.
    const COMMITS_THAT_FIT: usize = 22_000;
    for (on_reader, on_writer, cause) in HOLDS {
        let (cluster, mut writer, _reader) = start_with_held_reader(on_reader, on_writer);
        (0..COMMITS_THAT_FIT).for_each(|_| drop(writer.run("INSERT INTO t VALUES (1)")));
        let log = Server::read_log(&cluster.server.dir);
        assert!(log.contains(&format!("it holds half of a storage node's log, because {cause}")), "{log}");
        (0..COMMITS_THAT_FIT / 4).for_each(|_| drop(writer.run("INSERT INTO t VALUES (1)")));
        cluster.wait_for_readers();
        cluster.connect_reader().assert_result("SELECT count(*) FROM t", "27500");
    }
}
