//! Where the unpacked suite and its programs are, and what its schedules list.

use std::path::{Path, PathBuf};
use std::process::Command;

/// The version of a cluster that is made without `--postgres-version`.
const DEFAULT_MAJOR: u32 = 15;

/// PostgreSQL's regression and isolation suites with the programs of the same minor version.
#[derive(Clone, Debug)]
pub struct Suite {
    /// The directory everything was unpacked to.
    pub root: PathBuf,
    /// Debian's version of it.
    pub version: String,
    /// Its major version, which the clusters that it judges get too.
    pub major: u32,
}

impl Suite {
    /// [`Suite::of`] the major version in `SUITE_VERSION`, or of the default one.
    pub fn fetch() -> Result<Suite, String> {
        let chosen = std::env::var("SUITE_VERSION").map_or(Ok(DEFAULT_MAJOR), |text| text.parse());
        Suite::of(chosen.map_err(|error| format!("SUITE_VERSION: {error}"))?)
    }

    /// Fetches the suite unless it is there. The error says what is missing, such as a network.
    pub fn of(major: u32) -> Result<Suite, String> {
        let root = fetched(&format!("suite-{major}"))?;
        let version = read(&root.join("VERSION"))?.trim().to_string();
        Ok(Suite { root, version, major })
    }

    /// [`Suite::of`], for a test that says SKIPPED without it.
    pub fn or_skip(major: u32, what: &str) -> Option<Suite> {
        Suite::of(major).inspect_err(|reason| crate::say_skipped(&format!("{what} ({major})"), reason)).ok()
    }

    /// The checkout's directory with this version's score and lists of what passes.
    pub fn results(&self) -> PathBuf {
        let all = crate::project_path("conformance");
        if self.major == DEFAULT_MAJOR { all } else { all.join(self.major.to_string()) }
    }

    /// What makes `redoubt start` create a cluster of this version.
    pub fn version_argument(&self) -> Option<String> {
        (self.major != DEFAULT_MAJOR).then(|| format!("--postgres-version={}", self.major))
    }

    /// The same suite, copied elsewhere.
    pub fn at(&self, root: PathBuf) -> Suite {
        Suite { root, ..self.clone() }
    }

    /// `initdb`, `postgres`, `psql`, `pg_regress`, `isolationtester` and their like.
    pub fn bin(&self) -> PathBuf {
        self.root.join(format!("usr/lib/postgresql/{}/bin", self.major))
    }

    /// Where `regress.so` is: pg_regress's `--dlpath`.
    pub fn libraries(&self) -> PathBuf {
        self.root.join(format!("usr/lib/postgresql/{}/lib", self.major))
    }

    /// The sample files of text search dictionaries.
    pub fn dictionaries(&self) -> PathBuf {
        self.root.join(format!("usr/share/postgresql/{}/tsearch_data", self.major))
    }

    /// The regression suite's sources: pg_regress's `--inputdir`.
    pub fn regress(&self) -> PathBuf {
        self.root.join("src/test/regress")
    }

    /// The isolation suite's sources.
    pub fn isolation(&self) -> PathBuf {
        self.root.join("src/test/isolation")
    }

    /// The sources of the extensions, with their suites.
    pub fn contrib(&self) -> PathBuf {
        self.root.join("contrib")
    }

    /// The sources of PL/pgSQL, with its suite.
    pub fn plpgsql(&self) -> PathBuf {
        self.root.join("src/pl/plpgsql/src")
    }

    /// A directory that outlives a run, beside the suite, for what is worth keeping of it.
    pub fn kept(&self) -> PathBuf {
        self.root.parent().unwrap_or(&self.root).join("kept")
    }

    /// One of the suite's programs, with an environment of nothing but what it needs.
    pub fn program(&self, name: &str) -> Command {
        let mut command = Command::new(self.bin().join(name));
        self.clean_environment(&mut command);
        command
    }

    /// Leaves a command the path, the suite's libraries and connections without encryption.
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

    /// The files of the regression schedule in their order.
    pub fn files(&self) -> Result<Vec<String>, String> {
        Ok(self.groups()?.concat())
    }

    /// The same, in the groups that run at once.
    pub fn groups(&self) -> Result<Vec<Vec<String>>, String> {
        scheduled(&self.regress().join("parallel_schedule"))
    }

    /// The specs of the isolation schedule in their order.
    pub fn specs(&self) -> Result<Vec<String>, String> {
        Ok(scheduled(&self.isolation().join("isolation_schedule"))?.concat())
    }
}

/// Where `tools/fetch-postgresql` has what it fetches under this name.
pub(crate) fn fetched(what: &str) -> Result<PathBuf, String> {
    let tool = crate::project_path("tools/fetch-postgresql");
    let output = Command::new(tool).arg(what).output().map_err(|error| format!("bash: {error}"))?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{what} could not be fetched:\n{}", said.trim_end()));
    }
    Ok(PathBuf::from(String::from_utf8_lossy(&output.stdout).trim()))
}

/// The names on each of a schedule's `test:` lines.
fn scheduled(path: &Path) -> Result<Vec<Vec<String>>, String> {
    let text = read(path)?;
    let lines = text.lines().filter_map(|line| line.strip_prefix("test:"));
    Ok(lines.map(|line| line.split_whitespace().map(str::to_string).collect()).collect())
}

pub(crate) fn read(path: &Path) -> Result<String, String> {
    std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))
}

/// A path as the arguments of programs want it.
pub fn shown(path: &Path) -> String {
    path.display().to_string()
}
