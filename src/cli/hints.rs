//! Suggestions for mistyped commands. clap's own suggestions are not enough: it compares a word only with the commands
//! at the same level, and so suggests nothing for `shutdown`.

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use std::ffi::OsString;

/// Command names from other tools, each with a hint that names the `redoubt` equivalent.
const COMMAND_HINTS: &[(&[&str], &str)] = &[
    (
        &["init", "initdb"],
        "the first 'redoubt start -D DIR' makes the directory; for several machines, see 'redoubt cluster init'",
    ),
    (&["run", "serve", "server", "up"], "try 'redoubt start'"),
    (&["shutdown", "kill", "down"], "try 'redoubt stop'"),
    (&["basebackup"], "try 'redoubt backup'"),
    (&["switchover"], "try 'redoubt ctl failover'"),
    (
        &["upgrade"],
        "'redoubt ctl upgrade' moves to a new binary, and 'redoubt upgrade-postgres' to a later PostgreSQL",
    ),
    (
        &["psql", "sql", "shell", "connect", "dump", "createdb"],
        "use PostgreSQL's clients, such as 'psql -h 127.0.0.1 -U postgres'",
    ),
    (&["log", "logs", "logrotate"], "the server logs to its standard error"),
    (&["version"], "try 'redoubt --version'"),
];

/// Options of `pg_ctl start` and `postgres`, each with a hint that names the `redoubt` equivalent.
const START_OPTION_HINTS: &[(&[&str], &str)] = &[
    (
        &["-l", "--log", "-w", "--wait", "-W", "--no-wait", "-d", "--daemon"],
        "the server stays in the foreground; try 'redoubt start -D DIR 2>FILE &', and wait with pg_isready",
    ),
    (&["-o", "--options"], "give the server's options directly, such as '-p 5433 -c work_mem=64MB'"),
    (&["-k"], "try '-c unix_socket_directories=DIR'"),
];

const COMMAND_SYNONYMS: &[(&[&str], &str)] =
    &[(&["delete", "remove", "rm"], "drop"), (&["ls", "show"], "list"), (&["add", "new", "take"], "create")];

/// Replaces clap's suggestion in `error` if there is a better one.
pub(super) fn add_hint(mut error: clap::Error, root: &Command, words: &[OsString]) -> clap::Error {
    let words = words.iter().skip(1).filter_map(|word| word.to_str());
    let words = Vec::from_iter(words.filter(|word| *word != "--detailed-exit-codes"));
    let typed = Vec::from_iter(words.iter().copied().take_while(|word| !word.starts_with('-')));
    let wrong = error.get(ContextKind::InvalidSubcommand).or(error.get(ContextKind::InvalidArg));
    let wrong = wrong.map(ToString::to_string).unwrap_or_default();
    let hint = match error.kind() {
        ErrorKind::InvalidSubcommand => {
            error.remove(ContextKind::SuggestedSubcommand);
            suggest_command(root, &typed, &wrong)
        }
        ErrorKind::UnknownArgument if !wrong.starts_with('-') => {
            suggest_ctl_prefix(root, &typed).or_else(|| {
                std::path::Path::new(&wrong).is_dir().then(|| "specify the directory with -D".into())
            })
        }
        ErrorKind::UnknownArgument if typed == ["start"] => {
            look_up(START_OPTION_HINTS, &wrong).map(String::from)
        }
        ErrorKind::UnknownArgument if typed.is_empty() && words.len() > 1 => {
            Some("the command comes first, as in 'redoubt start -D DIR'".into())
        }
        ErrorKind::UnknownArgument => {
            let group = typed.iter().try_fold(root, |command, word| command.find_subcommand(word));
            let names = Vec::from_iter(
                group.into_iter().flat_map(super::reference::visible_subcommands).map(Command::get_name),
            );
            (!typed.is_empty() && !names.is_empty())
                .then(|| format!("one of these comes first: {}", names.join(", ")))
        }
        ErrorKind::MissingRequiredArgument if wrong.contains("<NEW_DIR>") => {
            Some("try 'redoubt ctl clone --from DIR -D NEW_DIR'".into())
        }
        ErrorKind::MissingRequiredArgument if wrong.contains("--pgdata") => Some(match typed[..] {
            ["restore" | "salvage"] => "name the new directory with -D; PGDATA is not read here".into(),
            _ => "name the directory with -D, or set PGDATA".into(),
        }),
        _ => None,
    };
    if let Some(hint) = hint {
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![hint.into()]));
    }
    error
}

/// Suggests the command, at any level, with the most similar name. Ties go to the command that shares the most words
/// with what was typed.
fn suggest_command(root: &Command, typed: &[&str], wrong: &str) -> Option<String> {
    if let Some(hint) = look_up(COMMAND_HINTS, wrong) {
        return Some(hint.into());
    }
    let meant = look_up(COMMAND_SYNONYMS, wrong).unwrap_or(wrong);
    let ranked = subcommand_paths(root).into_iter().filter_map(|path| {
        let name = *path.last()?;
        let distance = strsim::osa_distance(name, meant);
        let is_near = distance <= 1 + meant.len() / 8 || meant.len() > 2 && name.starts_with(meant);
        let unshared = typed.iter().filter(|word| !path.contains(word)).count();
        is_near.then_some(((distance, unshared, path.len()), path))
    });
    let ranked = Vec::from_iter(ranked);
    let best = ranked.iter().map(|(rank, _)| rank).min()?;
    let nearest = ranked
        .iter()
        .filter(|(rank, _)| rank == best)
        .map(|(_, path)| format!("'redoubt {}'", path.join(" ")));
    suggest_ctl_prefix(root, typed).or(Some(format!("try {}", Vec::from_iter(nearest).join(" or "))))
}

/// Suggests the `ctl` form if the typed words are correct except for a missing `ctl`.
fn suggest_ctl_prefix(root: &Command, typed: &[&str]) -> Option<String> {
    let line = [&["redoubt", "ctl"], typed].concat();
    let error = root.clone().try_get_matches_from(&line).err();
    error
        .is_none_or(|error| error.kind() == ErrorKind::MissingRequiredArgument)
        .then(|| format!("try '{}'", line.join(" ")))
}

/// Returns the full name of every subcommand of `command`, at any depth, as a list of words.
fn subcommand_paths(command: &Command) -> Vec<Vec<&str>> {
    let mut all = Vec::new();
    for below in super::reference::visible_subcommands(command) {
        all.push(vec![below.get_name()]);
        all.extend(subcommand_paths(below).into_iter().map(|rest| [vec![below.get_name()], rest].concat()));
    }
    all
}

fn look_up(table: &[(&[&str], &'static str)], word: &str) -> Option<&'static str> {
    table.iter().find(|(words, _)| words.contains(&word)).map(|(_, answer)| *answer)
}
