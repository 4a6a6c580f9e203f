//! Tests the branches and moments of a large volume, which start from the archive's recent image.

use super::{branch, query, start_parent};
use crate::{DataDir, archive_folder, run_redoubt, wait_until};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const DIGEST: &str = "SELECT count(*), sum(hashtext(w::text)) FROM wide AS_OF w";
/// Changes every part of `wide`, and writes a little more than a quarter of `redoubt.archive_head_lag`.
const CHANGE: &str = "UPDATE wide SET m = m + 1 WHERE n % 97 = 0;
    INSERT INTO noise SELECT repeat('x', 1000) FROM generate_series(1, 4500)";
/// Longer than the writer's pause before it advances the recent image.
const CHANGE_INTERVAL: Duration = Duration::from_secs(7);

/// Returns the names of the files in `within` of each subfolder of `dir`.
fn file_names(dir: &Path, within: &str) -> BTreeSet<OsString> {
    let entries = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().flatten();
    let files = entries(dir.into()).flat_map(|folder| entries(folder.path().join(within)));
    files.map(|file| file.file_name()).collect()
}

#[test]
fn a_branch_of_a_large_volume_starts_from_the_recent_image() {
    let home = DataDir::new("recent");
    let (server, dir) = (start_parent(&home, &["autovacuum=off", "redoubt.archive_head_lag=16MB"]), &home.0);
    server.psql(
        "CREATE TABLE wide (n int, m int, filler char(800) DEFAULT '') WITH (fillfactor = 10);
         INSERT INTO wide SELECT generate_series(1, 36000), 0; CREATE TABLE noise (t text)",
    );
    // The first request may only wait for the backup that the server began at its start.
    for _ in 0..2 {
        run_redoubt(&["ctl", "backup", "create", "--full"], dir).expect("a base backup");
    }
    let (recent, present) = (archive_folder(dir).join("recent"), DIGEST.replace("AS_OF", ""));
    let record = || (server.psql("SELECT clock_timestamp()"), server.psql(&present));
    let mut records = vec![record()];
    // The writer may replace the recent image at any time.
    let shares_objects = |name: &str| {
        let mut next_change = Instant::now();
        wait_until("the recent image is made", || {
            let exists = !file_names(&recent, "index").is_empty();
            if !exists && Instant::now() >= next_change {
                server.psql(CHANGE);
                records.push(record());
                next_change = Instant::now() + CHANGE_INTERVAL;
            }
            exists
        });
        server.psql("UPDATE wide SET m = -m WHERE n % 194 = 0");
        records.push(record());
        let objects = file_names(&recent, "changes");
        branch(dir, &["create", name]);
        assert_eq!(query(&server, name, &present), server.psql(&present));
        !file_names(&dir.join("branches"), "data/origin/changes").is_disjoint(&objects)
    };
    assert!(["a", "b", "c"].into_iter().any(shares_objects));
    for (moment, digest) in records {
        assert_eq!(
            server.psql(&DIGEST.replace("AS_OF", &format!("FOR SYSTEM_TIME AS OF '{moment}'"))),
            digest
        );
    }

    // The branch does not depend on the image, which a new base backup ends.
    let (before, indexes) = (query(&server, "a", &present), file_names(&recent, "index"));
    run_redoubt(&["ctl", "backup", "create", "--full"], dir).expect("a base backup");
    wait_until("the recent image is deleted", || file_names(&recent, "index").is_disjoint(&indexes));
    branch(dir, &["reset", "a", "--to-start"]);
    assert_eq!(query(&server, "a", &present), before);
}
