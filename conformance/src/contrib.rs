//! Runs PostgreSQL's `contrib` suites for the extensions that Redoubt has built in, and the suite of PL/pgSQL.

use crate::compare::{ExpectedExchange, pair_recordings};
use crate::recording::{load_exchanges, save_exchanges};
use crate::reference::copy_suite_for_postgres_user;
use crate::regress::{FileRun, SuiteRun};
use crate::server::{redoubt_binary, scratch_dir, unused_port};
use crate::suite::{Suite, read_file};
use crate::target::TestServer;
use std::fs;
use std::path::{Path, PathBuf};

/// The extensions whose suites are run. `postgres_fdw` is omitted because PostgreSQL itself fails that suite in this
/// harness.
const EXTENSIONS: &[&str] = &[
    "amcheck",
    "bloom",
    "btree_gin",
    "btree_gist",
    "citext",
    "cube",
    "dblink",
    "earthdistance",
    "file_fdw",
    "fuzzystrmatch",
    "hstore",
    "intarray",
    "isn",
    "lo",
    "ltree",
    "pg_buffercache",
    "pg_stat_statements",
    "pg_trgm",
    "pgcrypto",
    "pgrowlocks",
    "pgstattuple",
    "plpgsql",
    "tablefunc",
    "tsm_system_rows",
    "unaccent",
    "uuid-ossp",
];

/// The suites that run without the recording proxy, because they use several connections whose messages the proxy may
/// reorder. They are scored by whole files, not by statements.
const SUITES_WITHOUT_PROXY: &[&str] = &["dblink", "pgrowlocks"];

/// One extension's suite.
pub struct ContribSuite {
    /// The name of the extension.
    pub name: &'static str,
    /// The regression files, in the order of the extension's Makefile.
    files: Vec<String>,
    /// The specs for the isolation tester.
    isolation_specs: Vec<String>,
}

impl ContribSuite {
    /// Returns the suites of all extensions that have one.
    pub fn all(suite: &Suite) -> Result<Vec<ContribSuite>, String> {
        let of = |name| {
            let makefile = read_file(&suite_directory(suite, name).join("Makefile"))?;
            Ok(ContribSuite {
                name,
                files: makefile_list(&makefile, "REGRESS = "),
                isolation_specs: makefile_list(&makefile, "ISOLATION = "),
            })
        };
        let mut all = EXTENSIONS.iter().copied().map(of).collect::<Result<Vec<_>, String>>()?;
        all.retain(|contrib| !contrib.files.is_empty() || !contrib.isolation_specs.is_empty());
        Ok(all)
    }

    /// Runs the suite on a new Redoubt server. Returns the run of each file, and the differences that pg_regress found.
    pub fn run(&self, suite: &Suite) -> Result<(Vec<FileRun>, String), String> {
        let home = scratch_dir("contrib");
        self.run_on_target(
            suite,
            TestServer::redoubt(suite, redoubt_binary(), home.join("server"), unused_port()),
            &home,
        )
    }

    /// Returns PostgreSQL's responses for each file. They are recorded on first use and then cached.
    pub fn expected_exchanges(&self, suite: &Suite) -> Result<Vec<Vec<ExpectedExchange>>, String> {
        if SUITES_WITHOUT_PROXY.contains(&self.name) {
            return Ok(self.files.iter().chain(&self.isolation_specs).map(|_| Vec::new()).collect());
        }
        let kept = suite.cache_dir().join(format!("contrib-{}", suite.version)).join(self.name);
        let path = |file: &str| kept.join(format!("{file}.jsonl"));
        if !self.files.iter().all(|file| path(file).exists()) {
            let home = scratch_dir("reference");
            let copy = copy_suite_for_postgres_user(suite, &home)?;
            let target = TestServer::postgres(&copy, &[], home.join("server"), unused_port());
            let (runs, differences) = self.run_on_target(&copy, target, &home)?;
            fs::remove_dir_all(&home).map_err(|error| format!("{}: {error}", home.display()))?;
            if runs.iter().any(|run| !run.passed) {
                return Err(format!("PostgreSQL fails the suite of {} here:\n{differences}", self.name));
            }
            fs::create_dir_all(&kept).map_err(|error| format!("{}: {error}", kept.display()))?;
            runs.iter().try_for_each(|run| save_exchanges(&path(&run.name), &run.exchanges))?;
        }
        self.files
            .iter()
            .map(|file| Ok(pair_recordings(load_exchanges(&path(file))?, &load_exchanges(&path(file))?)))
            .collect()
    }

    fn run_on_target(
        &self,
        suite: &Suite,
        mut target: TestServer,
        home: &Path,
    ) -> Result<(Vec<FileRun>, String), String> {
        if self.name == "pg_stat_statements" {
            target.settings = &["shared_preload_libraries=pg_stat_statements"];
        }
        let mut run = SuiteRun::start(suite, target, home.join("output"), "contrib_regression")?;
        if SUITES_WITHOUT_PROXY.contains(&self.name) {
            run = run.without_proxy();
        }
        let mut directory = suite_directory(suite, self.name);
        if self.name == "dblink" {
            directory = copy_without_service_file_test(&directory, home.join("dblink"))?;
        }
        let mut runs: Vec<_> =
            self.files.iter().map(|file| run.run_file_in(&directory, file)).collect::<Result<_, _>>()?;
        for spec in &self.isolation_specs {
            run.run_sql(&format!("CREATE EXTENSION IF NOT EXISTS {}", self.name))?;
            runs.push(run.run_extension_isolation_spec(&directory, spec)?);
        }
        Ok((runs, run.regression_diffs()))
    }
}

fn suite_directory(suite: &Suite, extension: &str) -> PathBuf {
    if extension == "plpgsql" { suite.plpgsql_dir() } else { suite.contrib_dir().join(extension) }
}

/// Copies the suite of `dblink` without the test of libpq's service files, which contacts an LDAP server that the tests
/// do not own.
fn copy_without_service_file_test(original: &Path, copy: PathBuf) -> Result<PathBuf, String> {
    for file in ["sql/dblink.sql", "expected/dblink.out"] {
        let (mut text, path) = (read_file(&original.join(file))?, copy.join(file));
        for (first, last) in [("CREATE FUNCTION setenv", ":'fnbody';\n"), ("DO $pl$", "$pl$;\n")] {
            let (start, end) =
                text.find(first).zip(text.find(last)).ok_or_else(|| format!("{file} has no {first}"))?;
            text.replace_range(start..end + last.len(), "");
        }
        let written = fs::create_dir_all(path.with_file_name("")).and_then(|()| fs::write(&path, text));
        written.map_err(|error| format!("{}: {error}", path.display()))?;
    }
    Ok(copy)
}

/// Returns the words of the Makefile line that starts with `assignment`, assuming a build with zlib.
fn makefile_list(makefile: &str, assignment: &str) -> Vec<String> {
    let text = makefile.replace("\\\n", " ").replace("$(CF_PGP_TESTS)", "pgp-compression");
    let list = text.lines().find_map(|line| line.strip_prefix(assignment));
    list.unwrap_or_default().split_whitespace().map(str::to_string).collect()
}
