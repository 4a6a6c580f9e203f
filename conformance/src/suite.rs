//! Locates PostgreSQL's unpacked test suite and programs, and reads the suite's schedules.

use std::path::{Path, PathBuf};
use std::process::Command;

/// The major version of a cluster that is created without `--postgres-version`.
const DEFAULT_MAJOR: u32 = 15;

/// PostgreSQL's regression and isolation suites with the programs of the same minor version.
#[derive(Clone, Debug)]
pub struct Suite {
    /// The directory into which everything was unpacked.
    pub root: PathBuf,
    /// The version of the Debian package.
    pub version: String,
    /// The major version. The Redoubt clusters under test are created with the same one.
    pub major_version: u32,
}

impl Suite {
    /// Calls [`Suite::for_major`] with the major version in `SUITE_VERSION`, or with the default one.
    pub fn fetch() -> Result<Suite, String> {
        let chosen = std::env::var("SUITE_VERSION").map_or(Ok(DEFAULT_MAJOR), |text| text.parse());
        Suite::for_major(chosen.map_err(|error| format!("SUITE_VERSION: {error}"))?)
    }

    /// Returns the suite of a major version, downloading it if necessary. The error explains what is missing, such as a
    /// network.
    pub fn for_major(major_version: u32) -> Result<Suite, String> {
        let root = fetch_package(&format!("suite-{major_version}"))?;
        let version = read_file(&root.join("VERSION"))?.trim().to_string();
        Ok(Suite { root, version, major_version })
    }

    /// Returns the suite of a major version. If it is unavailable, reports the test as skipped and returns `None`.
    pub fn for_major_or_skip(major: u32, what: &str) -> Option<Suite> {
        Suite::for_major(major)
            .inspect_err(|reason| crate::report_skipped(&format!("{what} ({major})"), reason))
            .ok()
    }

    /// Returns the directory in the repository that has this PostgreSQL version's score and lists of passing tests.
    pub fn results_dir(&self) -> PathBuf {
        let all = crate::project_path("conformance");
        if self.major_version == DEFAULT_MAJOR { all } else { all.join(self.major_version.to_string()) }
    }

    /// Returns the argument, if one is needed, that makes `redoubt start` create a cluster of this version.
    pub fn postgres_version_argument(&self) -> Option<String> {
        (self.major_version != DEFAULT_MAJOR).then(|| format!("--postgres-version={}", self.major_version))
    }

    /// Returns this suite with another root directory, to which it has been copied.
    pub fn with_root(&self, root: PathBuf) -> Suite {
        Suite { root, ..self.clone() }
    }

    /// Returns the directory of the programs, such as `initdb`, `postgres`, `psql`, `pg_regress` and `isolationtester`.
    pub fn bin_dir(&self) -> PathBuf {
        self.root.join(format!("usr/lib/postgresql/{}/bin", self.major_version))
    }

    /// Returns the directory of `regress.so`, for pg_regress's `--dlpath`.
    pub fn library_dir(&self) -> PathBuf {
        self.root.join(format!("usr/lib/postgresql/{}/lib", self.major_version))
    }

    /// Returns the directory with the sample files of text search dictionaries.
    pub fn dictionary_dir(&self) -> PathBuf {
        self.root.join(format!("usr/share/postgresql/{}/tsearch_data", self.major_version))
    }

    /// Returns the regression suite's source directory, for pg_regress's `--inputdir`.
    pub fn regress_dir(&self) -> PathBuf {
        self.root.join("src/test/regress")
    }

    /// Returns the isolation suite's source directory.
    pub fn isolation_dir(&self) -> PathBuf {
        self.root.join("src/test/isolation")
    }

    /// Returns the source directory of the extensions and their suites.
    pub fn contrib_dir(&self) -> PathBuf {
        self.root.join("contrib")
    }

    /// Returns the source directory of PL/pgSQL and its suite.
    pub fn plpgsql_dir(&self) -> PathBuf {
        self.root.join("src/pl/plpgsql/src")
    }

    /// Returns a directory next to the suite for files that are cached between runs.
    pub fn cache_dir(&self) -> PathBuf {
        self.root.parent().unwrap_or(&self.root).join("kept")
    }

    /// Returns a command that runs one of the suite's programs with a minimal environment.
    pub fn program_command(&self, name: &str) -> Command {
        let mut command = Command::new(self.bin_dir().join(name));
        self.clean_environment(&mut command);
        command
    }

    /// Reduces a command's environment to the search path, the suite's libraries and the settings for unencrypted
    /// connections.
    pub fn clean_environment(&self, command: &mut Command) {
        command.env_clear();
        for name in ["PATH", "HOME", "TMPDIR"] {
            if let Some(value) = std::env::var_os(name) {
                command.env(name, value);
            }
        }
        command.env("LC_ALL", "C").env("PGSSLMODE", "disable").env("PGGSSENCMODE", "disable");
        command.env("PGCONNECT_TIMEOUT", "20").env("PROJ_DATA", self.root.join("usr/share/proj"));
        let libraries = self.root.join("usr/lib");
        let paths = std::fs::read_dir(&libraries).into_iter().flatten().flatten().map(|entry| entry.path());
        if let Ok(joined) =
            std::env::join_paths(paths.filter(|path| path.join("libpq.so.5").exists()).collect::<Vec<_>>())
        {
            command.env("LD_LIBRARY_PATH", joined);
        }
    }

    /// Returns the files of the regression schedule, in order.
    pub fn regress_files(&self) -> Result<Vec<String>, String> {
        Ok(self.regress_groups()?.concat())
    }

    /// Returns the files of the regression schedule, in the groups that run concurrently.
    pub fn regress_groups(&self) -> Result<Vec<Vec<String>>, String> {
        read_schedule(&self.regress_dir().join("parallel_schedule"))
    }

    /// Returns the specs of the isolation schedule, in order.
    pub fn isolation_specs(&self) -> Result<Vec<String>, String> {
        Ok(read_schedule(&self.isolation_dir().join("isolation_schedule"))?.concat())
    }
}

/// Runs `tools/fetch-postgresql` for a package, and returns the directory into which it is unpacked.
pub(crate) fn fetch_package(what: &str) -> Result<PathBuf, String> {
    let tool = crate::project_path("tools/fetch-postgresql");
    let output = Command::new(tool).arg(what).output().map_err(|error| format!("bash: {error}"))?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{what} could not be fetched:\n{}", said.trim_end()));
    }
    Ok(PathBuf::from(String::from_utf8_lossy(&output.stdout).trim()))
}

/// Returns the names on each `test:` line of a schedule.
fn read_schedule(path: &Path) -> Result<Vec<Vec<String>>, String> {
    let text = read_file(path)?;
    let lines = text.lines().filter_map(|line| line.strip_prefix("test:"));
    Ok(lines.map(|line| line.split_whitespace().map(str::to_string).collect()).collect())
}

pub(crate) fn read_file(path: &Path) -> Result<String, String> {
    std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))
}

/// Converts a path to a string for a command-line argument.
pub fn path_arg(path: &Path) -> String {
    path.display().to_string()
}
