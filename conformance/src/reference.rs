//! The reference run of the suite on PostgreSQL. It validates the harness, and Redoubt's responses are compared with
//! it. It takes some minutes, so its recordings are cached next to the suite.

use crate::compare::{ExpectedExchange, pair_recordings};
use crate::recording::{Exchange, load_exchanges, save_exchanges};
use crate::regress::SuiteRun;
use crate::server::{scratch_dir, unused_port};
use crate::suite::Suite;
use crate::target::{TestServer, run_to_success};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The version of the cached recordings. Increment it whenever their format or the set-up of the runs changes.
const RECORDING_FORMAT_VERSION: u32 = 2;
/// The maximum number of attempts for PostgreSQL to pass a spec. The isolation tester detects waiting sessions by
/// timing, so a spec occasionally fails on a busy machine; with a broken harness it always fails.
const MAX_SPEC_ATTEMPTS: usize = 4;
/// The pg_resetwal options for the second cluster, which give it different OIDs and transaction IDs than the first.
const SECOND_CLUSTER_RESETWAL_ARGS: &[&str] = &["-o", "400000", "-x", "20000"];

/// The cached recordings of PostgreSQL's runs.
pub struct ReferenceRecordings {
    directory: PathBuf,
}

impl ReferenceRecordings {
    /// Opens the cached recordings of PostgreSQL's responses, creating them first if necessary. Fails if PostgreSQL
    /// does not pass its own suite, because then the harness is broken. `progress` is called with the name of each
    /// running test.
    pub fn load_or_record(
        suite: &Suite,
        mut progress: impl FnMut(&str),
    ) -> Result<ReferenceRecordings, String> {
        let directory =
            suite.cache_dir().join(format!("reference-{}-{RECORDING_FORMAT_VERSION}", suite.version));
        let reference = ReferenceRecordings { directory };
        if reference.directory.join("complete").exists() {
            return Ok(reference);
        }
        let mut proof = String::new();
        for (which, reset) in [("first", &[] as &[&str]), ("second", SECOND_CLUSTER_RESETWAL_ARGS)] {
            proof.push_str(&reference.record_run(suite, which, reset, &mut progress)?);
        }
        let complete = reference.directory.join("complete");
        fs::write(&complete, proof).map_err(|error| format!("{}: {error}", complete.display()))?;
        Ok(reference)
    }

    /// Records one full run of the suite on PostgreSQL, unless an earlier, interrupted invocation already completed
    /// that run. Returns the run's summary line.
    fn record_run(
        &self,
        suite: &Suite,
        which: &str,
        reset: &'static [&'static str],
        progress: &mut impl FnMut(&str),
    ) -> Result<String, String> {
        let directory = self.directory.join(which);
        let proof = directory.join("proof");
        if let Ok(text) = fs::read_to_string(&proof) {
            return Ok(text);
        }
        fs::create_dir_all(&directory).map_err(|error| format!("{}: {error}", directory.display()))?;
        let home = scratch_dir("reference");
        let copy = copy_suite_for_postgres_user(suite, &home)?;
        let target = |name: &str| TestServer::postgres(&copy, reset, home.join(name), unused_port());
        let mut failed = Vec::new();
        let mut regression = SuiteRun::start(&copy, target("regress"), home.join("out"), "regression")?;
        let files = copy.regress_files()?;
        for name in &files {
            progress(&format!("PostgreSQL, {which} recording: {name}"));
            let file = regression.run_file(name)?;
            save_exchanges(&directory.join(format!("{name}.jsonl")), &file.exchanges)?;
            if !file.passed {
                failed.push(name.clone());
            }
        }
        let mut differences = regression.regression_diffs();
        drop(regression);
        let specs = copy.isolation_specs()?;
        let mut isolation =
            SuiteRun::start(&copy, target("isolation"), home.join("isolation"), "isolation_regression")?;
        for name in &specs {
            progress(&format!("PostgreSQL, {which} recording: spec {name}"));
            let mut passed = false;
            for _ in 0..MAX_SPEC_ATTEMPTS {
                passed = passed || isolation.run_spec(name)?.passed;
            }
            if !passed {
                failed.push(name.clone());
            }
        }
        differences.push_str(&isolation.regression_diffs());
        drop(isolation);
        fs::remove_dir_all(&home).map_err(|error| format!("{}: {error}", home.display()))?;
        if !failed.is_empty() {
            return Err(format!("PostgreSQL fails its own suite here: {}\n{differences}", failed.join(" ")));
        }
        let text =
            format!("PostgreSQL {}: {} files and {} specs passed\n", suite.version, files.len(), specs.len());
        fs::write(&proof, &text).map_err(|error| format!("{}: {error}", proof.display()))?;
        Ok(text)
    }

    /// Returns PostgreSQL's recorded statements and responses for one file.
    pub fn expected_for_file(&self, name: &str) -> Result<Vec<ExpectedExchange>, String> {
        let read = |which: &str| -> Result<Vec<Exchange>, String> {
            load_exchanges(&self.directory.join(which).join(format!("{name}.jsonl")))
        };
        Ok(pair_recordings(read("first")?, &read("second")?))
    }

    /// Returns the summary lines of the two runs.
    pub fn summary(&self) -> String {
        fs::read_to_string(self.directory.join("complete")).unwrap_or_default()
    }
}

/// Returns a [`copy_suite_for_postgres_user`] of PostgreSQL 15 that also has Debian's `wal2json` and `pgaudit`.
pub fn copy_postgres_with_modules(home: &Path) -> Result<Suite, String> {
    let (modules, copy) = (
        crate::suite::fetch_package("modules")?,
        copy_suite_for_postgres_user(&Suite::for_major(15)?, home)?,
    );
    run_to_success(Command::new("cp").arg("-R").arg(modules.join("usr")).arg(&copy.root)).map(|()| copy)
}

/// Returns a [`copy_suite_for_postgres_user`] of PostgreSQL 15's programs with Debian's PostGIS.
pub fn copy_with_postgis(home: &Path) -> Result<Suite, String> {
    copy_suite_for_postgres_user(
        &Suite::for_major(15)?.with_root(crate::suite::fetch_package("postgis")?),
        home,
    )
}

/// Starts a new PostgreSQL 15 server in which `CREATE EXTENSION postgis` works.
pub fn start_postgis() -> Result<TestServer, String> {
    let home = scratch_dir("postgis");
    let mut target =
        TestServer::postgres(&copy_with_postgis(&home)?, &[], home.join("server"), unused_port());
    target.settings = &["wal_level=logical"];
    target.start_fresh().map(|()| target)
}

/// Copies the suite to a directory that PostgreSQL can read. PostgreSQL may run as another user, who cannot access the
/// current user's home directory.
pub fn copy_suite_for_postgres_user(suite: &Suite, home: &Path) -> Result<Suite, String> {
    run_to_success(Command::new("chmod").arg("755").arg(home))?;
    run_to_success(Command::new("cp").arg("-R").arg(&suite.root).arg(home.join("suite")))?;
    Ok(suite.with_root(home.join("suite")))
}
