//! Tests MERGE with NOT MATCHED BY SOURCE on rows that another transaction has changed.

use crate::isolation::ExpectedOutcome::{Blocks, FinishesWith};
use crate::isolation::run_scenario;
use redoubt_conformance::{Server, scratch_dir, unused_port};

const MERGE_SQL: &str = "WITH m AS (MERGE INTO t USING generate_series(1, 1) s ON k = s \
     WHEN MATCHED THEN UPDATE SET n = n + 1 WHEN NOT MATCHED THEN INSERT VALUES (s, 0) \
     WHEN NOT MATCHED BY SOURCE THEN UPDATE SET n = -n RETURNING k, old.n, new.n) TABLE m ORDER BY 1, 2";

#[test]
fn the_newest_row_version_determines_the_merge_clause() {
    let data = scratch_dir("concurrent_merge").join("data");
    let server = Server::start_with(&data, unused_port(), &["--postgres-version", "18"]);
    for table in ["", "PARTITION BY LIST (k); CREATE TABLE part PARTITION OF t DEFAULT"] {
        let setup = format!(
            "DROP TABLE IF EXISTS t; CREATE TABLE t (k int, n int) {table}; INSERT INTO t VALUES (1, 10), (2, 20)"
        );
        for (change, returned) in [
            ("BEGIN; UPDATE t SET n = n * 10", "1|100|101 2|200|-200"),
            ("BEGIN; UPDATE t SET k = 3, n = 30 WHERE k = 1", "1||0 2|20|-20 3|30|-30"),
            ("BEGIN; UPDATE t SET k = 1 WHERE k = 2", "1|10|11 1|20|-20"),
            ("BEGIN; DELETE FROM t", "1||0"),
        ] {
            let steps = [
                (0, change, FinishesWith(""), None),
                (1, MERGE_SQL, Blocks, None),
                (0, "COMMIT", FinishesWith(""), Some((1, returned))),
            ];
            run_scenario(change, &server, &setup, &steps);
        }
    }
}
