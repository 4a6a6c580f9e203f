//! `redoubt import`.

use super::{escaping, output};
use crate::error::{Context, Error, Result};
use crate::import::{self, AbortedOperation, Finding, Options, connection};
use clap::Args;
use redoubt_commands::remote::ConnectionInfo;
use redoubt_functions::collation::CollatorVersion;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

#[derive(Args)]
#[command(
    after_help = "Passwords: REDOUBT_SOURCE_PASSWORD and REDOUBT_TARGET_PASSWORD in the environment, or ~/.pgpass."
)]
pub(super) struct Arguments {
    /// The database to migrate, as a URI or a connection string.
    source: String,
    /// The target cluster, with a superuser login. The database gets the source's name unless one is given, and is
    /// created if missing.
    #[arg(long, value_name = "URI", default_value = "postgres://postgres@127.0.0.1:5432")]
    target: String,
    /// Does a dry run of the import and its cutover, before or during the migration, and lists what would fail.
    #[arg(long, group = "action")]
    check: bool,
    /// Finishes the migration. Stop all writes to the source first.
    #[arg(long, group = "action")]
    cutover: bool,
    /// Abandons the migration or its reverse replication: removes the slot, the publications and the subscription.
    /// Copied data stays.
    #[arg(long, group = "action")]
    abort: bool,
    /// Switches back to the source after a cutover with --way-back. Stop all writes to the cluster first.
    #[arg(long, group = "action", conflicts_with = "assume")]
    go_back: bool,
    /// With --cutover, sets up reverse replication from the cluster to the source. With --check, does a dry run of
    /// that.
    #[arg(long, requires = "action", conflicts_with_all = ["abort", "go_back"])]
    way_back: bool,
    /// Connection parameters to override when the source connects to the cluster.
    #[arg(long, value_name = "KEY=VALUE ...", requires = "way_back")]
    way_back_connection: Option<String>,
    /// Copies a table again if replication is stuck on it; with --cutover or --go-back, also if its contents differ.
    #[arg(long, conflicts_with_all = ["check", "abort"])]
    recopy: bool,
    /// Excludes an object, named as in messages, and everything that depends on it. This also applies to later runs.
    #[arg(long, value_name = "OBJECT")]
    exclude: Vec<String>,
    /// Declares that you have created, changed or dropped an object on the target yourself.
    #[arg(long, value_name = "OBJECT")]
    assume: Vec<String>,
    /// The sort order of the database and its collations, in place of the source's, such as glibc-2.26.
    #[arg(long, value_name = "VERSION", value_parser = parse_collation_version)]
    collation_version: Option<CollatorVersion>,
    /// How many tables are copied, indexed or compared at once.
    #[arg(short, long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..))]
    jobs: u16,
    /// Connection parameters to override when the cluster connects to the source, such as host or sslrootcert.
    #[arg(long, value_name = "KEY=VALUE ...")]
    subscription_connection: Option<String>,
    /// The pg_dump to run. By default it is searched for on PATH and in /usr/lib/postgresql.
    #[arg(long, value_name = "FILE")]
    pg_dump: Option<PathBuf>,
}

pub(super) fn run(arguments: Arguments) -> Result<()> {
    let source =
        parse_without_password(&arguments.source, connection::SOURCE_PASSWORD_ENV_VAR).context("source")?;
    let target =
        parse_without_password(&arguments.target, connection::TARGET_PASSWORD_ENV_VAR).context("target")?;
    let (source, mut target) = connection::apply_defaults(source, target)?;
    if let Some(version) = arguments.collation_version {
        let options = target.get("options").unwrap_or_default();
        target.set("options", &format!("{options} -c redoubt.collation_version={}", version.name()));
    }
    let options = Options {
        subscription_connection: with_conninfo_overrides(&source, arguments.subscription_connection)
            .context("--subscription-connection")?,
        reverse_connection: with_conninfo_overrides(&target, arguments.way_back_connection)
            .context("--way-back-connection")?,
        with_reverse_replication: arguments.way_back,
        is_reverse_replication: false,
        recopy: arguments.recopy,
        source,
        target,
        jobs: arguments.jobs.into(),
        exclude: arguments.exclude,
        assumed_objects: arguments.assume,
        pg_dump: arguments.pg_dump,
    };
    if arguments.check {
        print_findings(&import::check(&options)?)
    } else if arguments.abort {
        output::print_line(match import::abort(&options)? {
            AbortedOperation::Import => "The import was aborted. The target's copy may be incomplete.",
            AbortedOperation::ReverseReplication => {
                "Reverse replication is stopped, and its slot is removed."
            }
        })
    } else if arguments.go_back {
        output::print_line(import::switch_back(&options)?)?;
        output::print_line("The source has the cluster's rows again, and reverse replication is stopped.")
    } else if arguments.cutover {
        output::print_line(import::cut_over(&options)?)?;
        output::print_line(match arguments.way_back {
            true => "The import is complete. The source follows the cluster until --go-back or --abort.",
            false => "The import is complete, and its slot is removed.",
        })
    } else {
        import::import_and_catch_up(&options)?;
        output::print_line(
            "The target follows the source. Stop the source's writers, then add --cutover to this command.",
        )
    }
}

fn parse_collation_version(name: &str) -> std::result::Result<CollatorVersion, String> {
    CollatorVersion::from_libc_name(name).ok_or_else(|| {
        format!("use one of {}", CollatorVersion::OF_LIBC.map(CollatorVersion::name).join(", "))
    })
}

fn with_conninfo_overrides(info: &ConnectionInfo, key_words: Option<String>) -> Result<ConnectionInfo> {
    let overrides = connection::parse(&key_words.unwrap_or_default())?;
    if overrides.get("password").is_some() {
        return Err(
            "a password is not allowed here; the password of the command's own connection is used".into()
        );
    }
    connection::parse(&format!("{} {}", info.to_text(), overrides.to_text()))
}

/// Parses a connection string. If it contains a password, re-executes the program with the password in the environment
/// variable `variable` instead, so that process listings do not show it.
fn parse_without_password(argument: &str, variable: &str) -> Result<ConnectionInfo> {
    let mut info = connection::parse(argument)?;
    let Some(password) = info.get("password").map(str::to_owned) else { return Ok(info) };
    info.set("password", "");
    let arguments = std::env::args_os().skip(1).map(|word| {
        match word.to_str().and_then(|word| word.strip_suffix(argument)) {
            Some(flag @ ("" | "--target=")) => format!("{flag}{}", info.to_text()).into(),
            _ => word,
        }
    });
    Err(Command::new(std::env::current_exe()?).args(arguments).env(variable, password).exec().into())
}

fn print_findings(findings: &[Finding]) -> Result<()> {
    findings
        .iter()
        .try_for_each(|finding| output::print_line(escaping::escape_and_indent(&finding.to_string())))?;
    match findings.iter().filter(|finding| finding.is_problem()).count() {
        0 if findings.iter().any(|finding| matches!(finding, Finding::Warning(_))) => {
            output::print_line("The import would work, but see the warnings above.")
        }
        0 => output::print_line(
            "No problems found. Of tables that are not copied yet, only the first rows were tried.",
        ),
        count => Err(Error::Rejected(format!("problems found: {count}"))),
    }
}
