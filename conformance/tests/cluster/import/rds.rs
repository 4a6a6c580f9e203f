//! Tests the import from a PostgreSQL server that is set up to look like Amazon RDS.

use super::{SOURCE_LEFTOVERS_QUERY, Servers, uri};
use crate::replication::{Postgres, wait_for};
use crate::{Client, loopback_address};

/// Creates the roles of the RDS service. REPLICATION stands in for `rds_replication`, which has no effect in
/// PostgreSQL.
const RDS_SERVICE_ROLES_SQL: &str = "
    CREATE USER rdsadmin SUPERUSER; ALTER ROLE rdsadmin SET role = rdsadmin; ALTER ROLE rdsadmin IN DATABASE postgres SET work_mem = 99;
    CREATE ROLE rdsrepladmin REPLICATION; CREATE USER rdstopmgr IN ROLE pg_monitor;
    SET LOCAL ROLE rdsadmin; CREATE ROLE rds_ad; CREATE ROLE rds_iam; CREATE ROLE rds_password; CREATE ROLE rds_replication;
    CREATE ROLE rds_superuser ROLE rdsadmin; CREATE USER master CREATEDB CREATEROLE REPLICATION IN ROLE rds_superuser;
    GRANT pg_monitor, pg_read_all_data, pg_write_all_data, rds_password, rds_replication TO rds_superuser WITH ADMIN OPTION;
    ALTER DATABASE postgres OWNER TO master; ALTER SCHEMA public OWNER TO rdsadmin; GRANT ALL ON SCHEMA public TO master;
    CREATE EXTENSION pgrowlocks; GRANT EXECUTE ON FUNCTION pgrowlocks TO rds_superuser;
    ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO rds_superuser";
const APPLICATION_SQL: &str = "
    SET LOCAL ROLE master; CREATE USER app IN ROLE rds_iam; CREATE TABLE orders (id serial PRIMARY KEY);
    GRANT SELECT ON orders TO app, rdstopmgr; INSERT INTO orders DEFAULT VALUES";
const ROLES_QUERY: &str = "SELECT string_agg(concat(rolname, rolconfig), ' ' ORDER BY rolname) FROM pg_roles WHERE rolname ~ '^rds'";

#[test]
fn the_master_user_can_import_and_rds_service_roles_are_skipped() {
    for version in ["--postgres-version=15", "--postgres-version=18"] {
        let (mut servers, mut old, _) = Servers::start_with(Postgres::start(), version);
        for sql in [RDS_SERVICE_ROLES_SQL, "CREATE DATABASE rdsadmin OWNER rdsadmin", APPLICATION_SQL] {
            old.run(sql);
        }
        servers.source_uri = servers.source_uri.replace("postgres@", "master@");
        servers.target_uri = uri(servers.redoubt.port, "shop");
        servers.assert_succeeds(
            &["--check"],
            &[
                "own roles: rdsadmin, rdsrepladmin, rdstopmgr",
                "ROLE app has rds_iam",
                "may not read passwords",
            ],
        );
        servers.assert_succeeds(&[], &[]);
        let mut new = Client::connect_at(loopback_address(servers.redoubt.port), "shop").expect("a session");
        old.run("INSERT INTO orders DEFAULT VALUES");
        wait_for(&mut new, "SELECT count(*) FROM orders", "2");
        let report = servers.assert_succeeds(&["--cutover"], &[]);
        assert!(![" rds", "Differs", "Only on"].iter().any(|word| report.contains(word)), "{report}");
        old.assert_result(SOURCE_LEFTOVERS_QUERY, "");
        let offered = ["iam", "password", "replication", "superuser"]
            .map(|name| format!("rds_{name}{{redoubt_rds_role=on}}"));
        new.assert_result(ROLES_QUERY, &format!("rds_ad {}", offered.join(" ")));
        new.assert_result(
            "SET ROLE master; CREATE EXTENSION dblink; SET ROLE app; SELECT max(id) FROM orders",
            "2",
        );
    }
}
