//! The suites that PostgreSQL's `contrib` has for the extensions that are built in here, and that of PL/pgSQL.

use crate::compare::{Expected, pair};
use crate::recording::{load, save};
use crate::reference::readable_copy;
use crate::regress::{FileRun, Run};
use crate::server::{redoubt_binary, scratch_dir, unused_port};
use crate::suite::{Suite, read};
use crate::target::Target;
use std::fs;
use std::path::{Path, PathBuf};

/// Not `postgres_fdw`: PostgreSQL itself fails that suite in this harness.
const EXTENSIONS: &[&str] = &[
    "amcheck",
    "bloom",
    "btree_gin",
    "btree_gist",
    "citext",
    "cube",
    "earthdistance",
    "file_fdw",
    "fuzzystrmatch",
    "hstore",
    "intarray",
    "isn",
    "ltree",
    "pg_stat_statements",
    "pg_trgm",
    "pgcrypto",
    "pgstattuple",
    "plpgsql",
    "tablefunc",
    "tsm_system_rows",
    "unaccent",
    "uuid-ossp",
];

/// One extension's suite.
pub struct Contrib {
    /// The extension.
    pub name: &'static str,
    /// In the order of its Makefile.
    files: Vec<String>,
}

impl Contrib {
    /// Those of all extensions that have one.
    pub fn all(suite: &Suite) -> Result<Vec<Contrib>, String> {
        let of = |name| {
            let makefile = read(&directory(suite, name).join("Makefile"))?;
            Ok(Contrib { name, files: listed_files(&makefile) })
        };
        EXTENSIONS.iter().copied().map(of).collect()
    }

    /// Runs it on a new Redoubt. Also returns the differences that pg_regress has found.
    pub fn run(&self, suite: &Suite) -> Result<(Vec<FileRun>, String), String> {
        let home = scratch_dir("contrib");
        self.run_on(
            suite,
            Target::redoubt(suite, redoubt_binary(), home.join("server"), unused_port()),
            &home,
        )
    }

    /// PostgreSQL's answers, file by file. They are recorded once and kept.
    pub fn expected(&self, suite: &Suite) -> Result<Vec<Vec<Expected>>, String> {
        let kept = suite.kept().join(format!("contrib-{}", suite.version)).join(self.name);
        let path = |file: &str| kept.join(format!("{file}.jsonl"));
        if !self.files.iter().all(|file| path(file).exists()) {
            let home = scratch_dir("reference");
            let copy = readable_copy(suite, &home)?;
            let target = Target::postgres(&copy, &[], home.join("server"), unused_port());
            let (runs, differences) = self.run_on(&copy, target, &home)?;
            fs::remove_dir_all(&home).map_err(|error| format!("{}: {error}", home.display()))?;
            if runs.iter().any(|run| !run.passed) {
                return Err(format!("PostgreSQL fails the suite of {} here:\n{differences}", self.name));
            }
            fs::create_dir_all(&kept).map_err(|error| format!("{}: {error}", kept.display()))?;
            runs.iter().try_for_each(|run| save(&path(&run.name), &run.exchanges))?;
        }
        self.files.iter().map(|file| Ok(pair(load(&path(file))?, &load(&path(file))?))).collect()
    }

    fn run_on(
        &self,
        suite: &Suite,
        mut target: Target,
        home: &Path,
    ) -> Result<(Vec<FileRun>, String), String> {
        if self.name == "pg_stat_statements" {
            target.settings = &["shared_preload_libraries=pg_stat_statements"];
        }
        let mut run = Run::start(suite, target, home.join("output"), "contrib_regression")?;
        let directory = directory(suite, self.name);
        let runs = self.files.iter().map(|file| run.file_in(&directory, file)).collect::<Result<_, _>>()?;
        Ok((runs, run.differences()))
    }
}

fn directory(suite: &Suite, extension: &str) -> PathBuf {
    if extension == "plpgsql" { suite.plpgsql() } else { suite.contrib().join(extension) }
}

/// The value of `REGRESS`, for a build with zlib.
fn listed_files(makefile: &str) -> Vec<String> {
    let text = makefile.replace("\\\n", " ").replace("$(CF_PGP_TESTS)", "pgp-compression");
    let list = text.lines().find_map(|line| line.strip_prefix("REGRESS = "));
    list.unwrap_or_default().split_whitespace().map(str::to_string).collect()
}
