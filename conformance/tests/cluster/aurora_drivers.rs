//! Tests the queries that AWS's advanced driver wrappers send to a cluster. `clients/python/use_aws_wrapper.py` runs
//! the real wrapper.

use crate::{Cluster, wait};

const IS_AURORA_QUERY: &str = "SELECT setting LIKE '%aurora_stat_utils%' FROM pg_catalog.pg_settings
    WHERE name OPERATOR(pg_catalog.=) 'rds.extensions'";
const TOPOLOGY_QUERY: &str = "SELECT server_id, session_id OPERATOR(pg_catalog.=) 'MASTER_SESSION_ID', cpu > 0 AND cpu <= 100,
        coalesce(replica_lag_in_msec, 0) >= 0
    FROM pg_catalog.aurora_replica_status()
    WHERE extract(epoch FROM pg_catalog.now() OPERATOR(pg_catalog.-) last_update_timestamp) OPERATOR(pg_catalog.<=) 300 ORDER BY 1";
const WRITER_NAME_QUERY: &str = "SELECT server_id FROM pg_catalog.aurora_replica_status()
    WHERE session_id = 'MASTER_SESSION_ID' AND server_id = pg_catalog.aurora_db_instance_identifier()";

#[test]
fn every_instance_reports_the_topology_to_any_role_before_and_after_a_failover() {
    let cluster = Cluster::start(1, &[]);
    cluster.connect_writer().run("SET synchronous_commit = remote_apply; CREATE ROLE app");
    let check = |topology, names: [&str; 2]| {
        for (id, name) in (1..).zip(names) {
            let mut client = cluster.connect_instance(id).with_setup_sql("SET ROLE app");
            client.assert_result(IS_AURORA_QUERY, "t");
            wait(topology, || client.run(TOPOLOGY_QUERY) == topology);
            client.assert_result(WRITER_NAME_QUERY, name);
            client.assert_result(
                "SELECT count(highest_lsn_rcvd), pg_backend_pid() < 1e7 FROM aurora_replica_status()",
                if name.is_empty() { "1|t" } else { "0|t" },
            );
            client.assert_result(
                "SELECT count(*), count(visibility_lag_in_msec) FROM aurora_global_db_instance_status()",
                "2|1",
            );
            client.assert_result("SELECT durability_lag_in_msec FROM aurora_global_db_status()", "-1");
        }
    };
    check("instance-1|t|t|t\ninstance-2|f|t|t", ["instance-1", ""]);
    cluster.run("ctl failover");
    cluster.wait_for_readers();
    check("instance-1|f|t|t\ninstance-2|t|t|t", ["", "instance-2"]);
}
