//! Tests file-based extensions and scheduled jobs across failovers and pauses.

use super::*;

const PRELOAD_CRON_SETTING: &str = "shared_preload_libraries=pg_cron";

fn wait_for(cluster: &Cluster, sql: &str, expect: &str) {
    wait(sql, || {
        let client = Client::connect_at(loopback_address(cluster.server.port), "postgres");
        client.and_then(|mut client| client.try_run(sql)).is_ok_and(|rows| rows == expect)
    });
}

#[test]
fn an_extension_from_files_works_on_a_reader_and_is_updated_there_after_a_failover() {
    let path = redoubt_conformance::project_path("conformance/scripts/extension_files");
    let cluster = Cluster::start(1, &[&format!("redoubt.extension_path={}", path.display())]);
    cluster.connect_writer().run("CREATE EXTENSION shop VERSION '1' CASCADE; CREATE EXTENSION amcheck");
    let checked = "SELECT shop.total(), bt_index_check('shop.rates_pkey', true), count(*) FROM verify_heapam('shop.rates')";
    cluster.connect_reader().assert_result(checked, "old||0");
    assert_eq!(cluster.run("ctl failover"), "instance-2 is the writer");
    cluster.connect_writer().run("ALTER EXTENSION shop UPDATE");
    cluster.wait_for_readers();
    cluster.connect_reader().assert_result(checked, "20||0");
}

/// Checks that a scheduled job takes effect at most once when the writer dies. Three job runs are interrupted: one
/// before it commits, one after it commits but before the run is recorded, and one between two of its commits.
#[test]
fn job_runs_are_neither_repeated_nor_made_up_after_a_failover() {
    let cluster = Cluster::start(1, &[PRELOAD_CRON_SETTING]);
    let mut gate = cluster.connect_writer().with_setup_sql("SELECT pg_advisory_lock(1), pg_advisory_lock(2)");
    gate.run("CREATE EXTENSION pg_cron; CREATE TABLE t (job int)");
    // The schedule is half a year away, and its last run is made due again.
    gate.run(
        "SELECT cron.schedule('0 0 1 ' || extract(month FROM now() + '6 months') || ' *', command) FROM unnest(ARRAY[
            'INSERT INTO t VALUES (1); SELECT pg_advisory_lock_shared(1)',
            'INSERT INTO t VALUES (2); SELECT pg_advisory_lock_shared(2)',
            'BEGIN; INSERT INTO t VALUES (3); COMMIT; SELECT pg_advisory_lock_shared(1)']) command",
    );
    wait_for(&cluster, "SELECT count(*) FROM cron.job_progress", "3");
    gate.run(
        "SELECT cron.alter_job(1, active => true); UPDATE cron.job_progress SET done_until = now() - interval '1 year'",
    );
    wait_for(&cluster, "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted", "3");
    gate.run("BEGIN; LOCK cron.job_progress IN SHARE MODE; SELECT pg_advisory_unlock(2)");
    wait_for(&cluster, "TABLE t ORDER BY 1", "2\n3");
    cluster.kill("instance-1");
    let runs = "SELECT jobid, status FROM cron.job_run_details ORDER BY jobid, runid";
    wait_for(&cluster, runs, "1|failed\n2|succeeded\n3|failed");
    cluster.connect_writer().assert_result("TABLE t ORDER BY 1", "2\n3");

    // A planned failover does not wait for a job.
    cluster.wait_for_readers();
    cluster.connect_writer().run(
        "SELECT cron.alter_job(1, command => format('INSERT INTO t VALUES (4);
            SELECT pg_sleep(1000) WHERE aurora_db_instance_identifier() = %L', aurora_db_instance_identifier()));
         UPDATE cron.job_progress SET done_until = now() - interval '1 year' WHERE jobid = 1",
    );
    wait_for(&cluster, "SELECT count(*) FROM cron.job_run_details WHERE status = 'running'", "1");
    let before = cluster.connect_writer().run("SELECT now()");
    assert!(cluster.run("ctl failover").ends_with("is the writer"));
    wait_for(&cluster, runs, "1|failed\n1|failed\n2|succeeded\n3|failed");
    let mut writer = cluster.connect_writer();
    writer.assert_result("TABLE t ORDER BY 1", "2\n3");
    writer.assert_result(&format!("SELECT bool_and(done_until > '{before}') FROM cron.job_progress"), "t");
}

#[test]
fn a_paused_cluster_wakes_for_a_job() {
    let cluster = Cluster::start(0, &[PRELOAD_CRON_SETTING, "redoubt.pause_after_s=1"]);
    let client = cluster.connect_writer().with_setup_sql("CREATE EXTENSION pg_cron");
    let before = Server::read_log(&cluster.server.dir).len();
    drop(client.with_setup_sql("SELECT cron.schedule('7 seconds', 'SELECT')"));
    wait("a job starts after a pause", || {
        let log = Server::read_log(&cluster.server.dir);
        log[before..].split_once("pausing").is_some_and(|(_, after)| after.contains("cron job starting"))
    });
    wait_for(&cluster, "SELECT DISTINCT status FROM cron.job_run_details", "succeeded");
}
