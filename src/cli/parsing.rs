//! Command-line parsing: PGDATA, `pg_ctl`'s argument order, and the directory that a command operates on.

use super::{Arguments, backups, hints};
use crate::admin::status::diagnosis::advice_on_starting;
use crate::datadir::directory::ProcessMode;
use crate::datadir::topology::Topology;
use crate::datadir::{process_discovery, user};
use crate::error::{Error, Result};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Command, CommandFactory, Subcommand};
use std::ffi::OsString;
use std::path::Path;

/// Returns the definition of all commands, with PGDATA as the default for `-D`.
pub(super) fn command_definition() -> Command {
    let is_empty = std::env::var_os("PGDATA").is_some_and(|value| value.is_empty());
    if is_empty { Arguments::command() } else { with_pgdata_default(Arguments::command()) }
}

/// Parses the command line. Exits on a usage error or a request for help.
pub(super) fn parse_command_line() -> ArgMatches {
    let words = insert_implied_ctl_subcommand(move_command_first(std::env::args_os().collect()));
    let parsed = command_definition().try_get_matches_from(&words).or_else(|error| match error.kind() {
        ErrorKind::ArgumentConflict => {
            command_with_clone_from_option().try_get_matches_from(&words).or(Err(error))
        }
        _ => Err(error),
    });
    parsed.unwrap_or_else(|error| hints::add_hint(error, &command_definition(), &words).exit())
}

/// The directory or archive that `-D` or PGDATA gives to a command.
pub(super) struct CommandPathArgument<'a> {
    command_words: Vec<&'a str>,
    path: &'a Path,
    is_from_environment: bool,
}

impl<'a> CommandPathArgument<'a> {
    pub(super) fn from_matches(matches: &'a ArgMatches) -> Option<Self> {
        let (command_words, levels): (Vec<_>, Vec<_>) =
            std::iter::successors(matches.subcommand(), |(_, level)| level.subcommand()).unzip();
        let ids: &[&str] =
            if command_words == ["ctl", "clone"] { &["from"] } else { &["directory", "place"] };
        // A startup dry run runs alongside its server, and reports to that server.
        let level = *levels.last().filter(|level| !level.try_contains_id("rehearse").unwrap_or(false))?;
        let (id, path) = ids.iter().find_map(|id| Some((id, level.try_get_raw(id).ok()??.next()?)))?;
        let is_from_environment = level.value_source(id) == Some(ValueSource::EnvVariable);
        Some(Self { command_words, path: Path::new(path), is_from_environment })
    }

    /// Rejects PostgreSQL data directories. If run by root, switches to the directory's owner, unless the command runs
    /// a member or creates a directory.
    pub(super) fn check_and_switch_user(&self) -> Result<()> {
        if self.path.join("PG_VERSION").exists() && ProcessMode::detect(self.path).is_none() {
            let dir = self.path.display();
            return Err(format!(
                "directory \"{dir}\" is a PostgreSQL data directory; name another with -D, and move data with redoubt import"
            )
            .into());
        }
        match self.command_words[..] {
            ["ctl", "clone"] => Ok(()),
            [
                "ctl" | "stop" | "status" | "reload" | "backup" | "backtrack" | "upgrade-postgres" | "branch"
                | "cluster",
                ..,
            ] => user::switch_to_dir_owner(self.path),
            _ => Ok(()),
        }
    }

    fn is_ctl_path_missing(&self) -> bool {
        let is_url = self.path.to_string_lossy().contains("://");
        self.command_words[0] == "ctl" && !is_url && matches!(self.path.try_exists(), Ok(false))
    }

    /// Returns the message to print for a failed command. If the error is a missing socket, this examines the directory
    /// to find out why the socket is missing.
    pub(super) fn explain_error(&self, error: &Error) -> String {
        let text = match (error, Topology::detect(self.path)) {
            (Error::NotRunning { .. }, Err(unusable)) => unusable.to_string(),
            (Error::NotRunning { .. }, Ok(topology)) if !process_discovery::is_running(self.path) => {
                format!(
                    "{}; {}",
                    Error::no_server_running(self.path),
                    advice_on_starting(self.path, &topology)
                )
            }
            (Error::NotRunning { .. }, Ok(topology)) => match (&self.command_words[..], topology) {
                (["ctl", "check"], _) => error.to_string(),
                (_, Topology::Standby(..)) => {
                    "this is a standby; run that on its primary, or see redoubt ctl promote".into()
                }
                (["branch", _], _) => format!("{error}; the server may still be starting"),
                (["backup"] | ["ctl", "backup" | "snapshot", _], _) => {
                    format!("{error}; if it is off, set it in postgresql.conf and restart")
                }
                _ => error.to_string(),
            },
            (Error::Archive(_), _) if self.is_ctl_path_missing() => {
                format!(
                    "\"{}\" does not exist; name a cluster's directory or an archive",
                    self.path.display()
                )
            }
            _ if self.command_words == ["start"]
                && error.to_string().contains("Address already in use")
                && process_discovery::is_running(self.path) =>
            {
                format!("{error}; this directory's server is running already")
            }
            _ => error.to_string(),
        };
        if self.is_from_environment && ProcessMode::detect(self.path).is_none() {
            format!("PGDATA: {text}")
        } else {
            text
        }
    }
}

/// Makes PGDATA the default for `-D`, except in `restore` and `salvage`. PGDATA names an existing cluster, so it is
/// never the directory that those commands should create.
fn with_pgdata_default(command: Command) -> Command {
    if ["restore", "salvage"].contains(&command.get_name()) {
        return command;
    }
    command.mut_subcommands(with_pgdata_default).mut_args(|argument| match argument.get_long() {
        Some("pgdata") => argument.env("PGDATA").hide_env_values(true),
        _ => argument,
    })
}

/// Returns the command definition that accepts `ctl clone --from OLD -D NEW`. Without `--from`, `-D` names the clone's
/// source.
fn command_with_clone_from_option() -> Command {
    Arguments::command().mut_subcommand("ctl", |ctl| {
        ctl.mut_subcommand("clone", |clone| {
            clone
                .mut_arg("from", |from| from.short(None).alias(None).long("from"))
                .mut_arg("directory", |directory| directory.short('D').long("pgdata"))
        })
    })
}

/// Moves `stop`, `status` or `reload` in front of the options, since `pg_ctl` also accepts its command after them.
/// Commands that run a cluster member are never moved, because such processes are recognised by the first word of their
/// command line.
fn move_command_first(mut words: Vec<OsString>) -> Vec<OsString> {
    let is_one_of =
        |at: usize, known: &[&str]| words.get(at).is_some_and(|word| known.iter().any(|known| word == known));
    let first = 1 + usize::from(is_one_of(1, &["--detailed-exit-codes"]));
    let is_command =
        |at: &usize| is_one_of(*at, &["stop", "status", "reload"]) && !is_one_of(at - 1, &["-D", "--pgdata"]);
    if words.get(first).is_some_and(|word| word.as_encoded_bytes().starts_with(b"-"))
        && let Some(at) = (first..words.len()).find(is_command)
    {
        words[first..=at].rotate_right(1);
    }
    words
}

/// Inserts `ctl` before `snapshot`, `clone` and the subcommands of `backup`, which may be given without it.
fn insert_implied_ctl_subcommand(mut words: Vec<OsString>) -> Vec<OsString> {
    let word = |at: usize| words.get(at).and_then(|word| word.to_str());
    let first = 1 + usize::from(word(1) == Some("--detailed-exit-codes"));
    let is_implied = match word(first) {
        Some("snapshot" | "clone") => true,
        Some("backup") => word(first + 1).is_some_and(backups::Arguments::has_subcommand),
        _ => false,
    };
    if is_implied {
        words.insert(first, "ctl".into());
    }
    words
}
