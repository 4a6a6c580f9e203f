//! Records the options of a directory's last start in `DIR/last_start.json`. The status shows them, and a start that
//! omits one logs a warning. They are never applied: a start uses only its own command line.
//!
//! Options that only matter for a new directory are not recorded, and neither is the join token.

use crate::datadir::config;
use crate::datadir::directory::write_durably;
use crate::datadir::options::ServerOptions;
use crate::datadir::settings;
use crate::error::{Context, Result};
use crate::program::{self, shell_quote};
use redoubt_session::settings::Parameter;
use serde::{Deserialize, Serialize};
use std::fs;
use std::net::SocketAddr;
use std::path::Path;

const LAST_START_FILE: &str = "last_start.json";
const READERS_FLAG: &str = "--readers";

#[derive(Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LastStart {
    pub(crate) options: Vec<StartOption>,
    /// The options that earlier starts had and this start omitted. They stay listed until they are given again or
    /// cleared with `ctl forget-options`. Starting again without them does not clear them, because that may be an
    /// automatic restart after a crash.
    pub(crate) dropped: Vec<StartOption>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StartOption {
    /// The name of the setting that the option sets. For an option that sets none, its command-line flag.
    name: String,
    /// The option as shell text, with any value that may be secret hidden.
    text: String,
    /// Whether the option overrode a different value in the configuration files. The files' value applies again if a
    /// later start omits the option.
    #[serde(default)]
    overrides_file: bool,
}

impl LastStart {
    /// Reads the options of the directory's last start. Returns `None` before its first start under this release.
    pub(crate) fn read(dir: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(dir.join(LAST_START_FILE)).ok()?).ok()
    }

    /// Whether the command line gave the setting `name`.
    pub(crate) fn has_option(&self, name: &str) -> bool {
        self.options.iter().any(|option| option.name == name)
    }

    /// Records the options of a `redoubt start`, which must have locked its directory.
    pub(crate) fn record_server_options(start: &ServerOptions) {
        let mut options = Vec::new();
        options.extend(start.port.map(|port| StartOption::new("port", "-p", port)));
        options.extend(
            start.listen.iter().map(|address| StartOption::new("listen_addresses", "--listen", address)),
        );
        options.extend(
            start.has_readers_option.then(|| StartOption::new(READERS_FLAG, READERS_FLAG, start.readers)),
        );
        for endpoint in &start.custom_endpoints {
            let instances = Vec::from_iter(endpoint.instances.iter().map(u16::to_string)).join(",");
            let value = format!("{}:{}={instances}", endpoint.name, endpoint.port);
            options.push(StartOption::new(&format!("--endpoint {}", endpoint.name), "--endpoint", value));
        }
        let drain = "--drain-seconds";
        options.extend(start.drain_timeout.map(|limit| StartOption::new(drain, drain, limit.as_secs())));
        options.extend(start.settings.iter().filter_map(|argument| StartOption::from_setting(argument)));
        Self::record(&start.directory, options);
    }

    /// Records the options of a storage node that has its own data directory.
    pub(crate) fn record_storage_node_options(dir: &Path, listen: Option<SocketAddr>, arguments: &[String]) {
        let mut options =
            Vec::from_iter(listen.map(|address| StartOption::new("--listen", "--listen", address)));
        options.extend(arguments.iter().filter_map(|argument| StartOption::from_setting(argument)));
        Self::record(dir, options);
    }

    fn record(dir: &Path, mut options: Vec<StartOption>) {
        let before = Self::read(dir);
        // An upgrade or a backtrack re-executes the same command line, which is no new choice by the user.
        if program::is_restarted() && before.is_some() {
            return;
        }
        let earlier = before.iter().flat_map(|before| before.dropped.iter().chain(&before.options));
        let mut dropped = Vec::from_iter(earlier.cloned());
        dropped.retain(|old| old.text != "--readers 0" && options.iter().all(|new| new.name != old.name));
        let files = settings::assignments_in_files(dir);
        let file_value = |name: &str| {
            files.iter().rfind(|line| line.name.eq_ignore_ascii_case(name)).map(|line| line.value.as_str())
        };
        dropped.retain(|old| {
            file_value(&old.name).is_none_or(|value| old.overrides_file && !old.has_value(value))
        });
        for option in &mut options {
            option.overrides_file = file_value(&option.name).is_some_and(|value| !option.has_value(value));
        }
        if !dropped.is_empty() {
            tracing::warn!("this start omits options that an earlier start had: {}", join_options(&dropped));
        }
        let this = Self { options, dropped };
        if before.as_ref() != Some(&this)
            && let Err(error) = this.write(dir)
        {
            tracing::warn!(%error, "could not record the options of this start");
        }
    }

    /// Clears the stored warning about options that the last start omitted, and returns those options.
    pub(crate) fn clear_omitted_options(dir: &Path) -> Result<Vec<StartOption>> {
        let mut last = Self::read(dir).unwrap_or_default();
        let dropped = std::mem::take(&mut last.dropped);
        if !dropped.is_empty() {
            last.write(dir)?;
        }
        Ok(dropped)
    }

    fn write(&self, dir: &Path) -> Result<()> {
        let (path, text) =
            (dir.join(LAST_START_FILE), serde_json::to_string_pretty(self).expect("texts are JSON") + "\n");
        write_durably(&path, &text).context(format!("could not write \"{}\"", path.display()))
    }
}

impl StartOption {
    /// Returns whether the cluster would lose its failover or its backups without this option.
    pub(crate) fn is_needed_for_failover_or_backups(&self) -> bool {
        match self.name.as_str() {
            READERS_FLAG | "redoubt.archive_location" => true,
            "archive_mode" => {
                !["=off", "=false", "=no", "=0"].iter().any(|off| self.text.to_lowercase().ends_with(off))
            }
            _ => false,
        }
    }

    fn new(name: &str, flag: &str, value: impl ToString) -> Self {
        Self {
            name: name.into(),
            text: format!("{flag} {}", shell_quote(&value.to_string())),
            overrides_file: false,
        }
    }

    /// Returns whether the option has this value. Always false if its value is hidden.
    fn has_value(&self, value: &str) -> bool {
        let given = self.text.split_once(' ').map(|(_flag, given)| given);
        given.is_some_and(|given| {
            given == shell_quote(value) || given == shell_quote(&format!("{}={value}", self.name))
        })
    }

    fn from_setting(argument: &str) -> Option<Self> {
        let config::Assignment { name, value } = config::parse_argument(argument).ok()?;
        let name = name.to_lowercase();
        if may_be_secret(&name, &value) {
            // Left unquoted, so that a shell rejects the command until the value is filled in.
            return Some(Self {
                text: format!("-c {}=<hidden>", shell_quote(&name)),
                name,
                overrides_file: false,
            });
        }
        Some(Self::new(&name, "-c", format!("{name}={value}")))
    }
}

/// Joins options as on a command line.
pub(crate) fn join_options(options: &[StartOption]) -> String {
    Vec::from_iter(options.iter().map(|option| option.text.as_str())).join(" ")
}

/// Returns whether a setting's value may be secret. Applications store keys in custom settings, and commands and URLs
/// can contain passwords.
fn may_be_secret(name: &str, value: &str) -> bool {
    let has_login =
        || ["@", "secret", "password", "token"].iter().any(|mark| value.to_lowercase().contains(mark));
    Parameter::by_name(name).is_none()
        || name.ends_with("_command")
        || name.ends_with("conninfo")
        || value.contains("://") && has_login()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn omitting_an_option_that_overrode_a_file_is_reported() -> std::io::Result<()> {
        let dir = tempfile::tempdir()?;
        let start = |file: &str, arguments: &[&str]| {
            fs::write(dir.path().join("postgresql.conf"), file).expect("it is written");
            let options = arguments.iter().filter_map(|argument| StartOption::from_setting(argument));
            LastStart::record(dir.path(), options.collect());
            join_options(&LastStart::read(dir.path()).expect("a record").dropped)
        };
        let (on, off) = ("archive_mode = on\n", "archive_mode = off\n");
        for (before, after, dropped) in [
            (off, off, "-c archive_mode=on"),
            (off, on, ""),
            (on, on, ""),
            ("", off, ""),
            (on, "", "-c archive_mode=on"),
        ] {
            assert_eq!(start(before, &["archive_mode=on"]), "");
            assert_eq!(start(after, &[]), dropped, "{before:?} {after:?}");
            assert_eq!(start(after, &[]), dropped, "a second start: {before:?} {after:?}");
        }
        assert_eq!(start(off, &["work_mem=1MB"]), "");
        assert_eq!(start(off, &[]), "-c work_mem=1MB");
        assert_eq!(
            join_options(&LastStart::clear_omitted_options(dir.path()).expect("written")),
            "-c work_mem=1MB"
        );
        assert_eq!(start(off, &[]), "");
        Ok(())
    }

    #[test]
    fn secrets_are_hidden() {
        for (argument, text) in [
            ("Work-Mem=64MB", "-c work_mem=64MB"),
            ("search_path=a, b", "-c 'search_path=a, b'"),
            ("app.key=hunter2", "-c app.key=<hidden>"),
            ("archive_command=upload -p hunter2", "-c archive_command=<hidden>"),
            ("redoubt.archive_location=s3://b/p", "-c redoubt.archive_location=s3://b/p"),
            (
                "redoubt.archive_location=s3://b?endpoint=http://u:hunter2@h",
                "-c redoubt.archive_location=<hidden>",
            ),
        ] {
            assert_eq!(StartOption::from_setting(argument).expect("a setting").text, text);
        }
    }
}
