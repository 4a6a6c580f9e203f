//! `redoubt stop`, `restart` and `reload`, with the options of `pg_ctl`.

use crate::admin::upgrade::UpgradeEvent;
use crate::admin::{self, process_control};
use crate::cli::{DirectoryArgument, output};
use crate::error::Result;
use std::time::Duration;

/// Arguments of `redoubt stop`.
#[derive(clap::Args)]
pub(crate) struct StopArguments {
    #[command(flatten)]
    common: Arguments,
    /// The shutdown mode.
    #[arg(short, long, value_enum, default_value = "fast")]
    mode: ShutdownMode,
    /// How long to wait for the shutdown.
    #[arg(short, long, value_name = "SECONDS", env = "PGCTLTIMEOUT", default_value_t = 60)]
    timeout: u64,
    /// Waits until all processes have stopped; the default.
    #[arg(short, long, overrides_with = "no_wait")]
    wait: bool,
    /// Returns once the last process has been signalled.
    #[arg(short = 'W', long)]
    no_wait: bool,
}

/// Arguments of `redoubt reload`.
#[derive(clap::Args)]
pub(crate) struct ReloadArguments {
    #[command(flatten)]
    common: Arguments,
    /// How long to wait for a server that is still starting.
    #[arg(short, long, value_name = "SECONDS", default_value_t = 5)]
    timeout: u64,
    /// Waits for a server that is still starting; the default.
    #[arg(short, long, overrides_with = "no_wait")]
    wait: bool,
    /// Does not wait for a server that is still starting.
    #[arg(short = 'W', long)]
    no_wait: bool,
}

/// Arguments of `redoubt restart`.
#[derive(clap::Args)]
pub(crate) struct RestartArguments {
    #[command(flatten)]
    common: Arguments,
}

/// Arguments shared by `stop`, `restart` and `reload`.
#[derive(clap::Args)]
struct Arguments {
    #[command(flatten)]
    place: DirectoryArgument,
    /// Prints only errors and warnings.
    #[arg(short, long)]
    silent: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum ShutdownMode {
    #[value(alias = "s", hide = true)]
    Smart,
    /// Rolls back open transactions, and archives the last commits.
    #[value(alias = "f")]
    Fast,
    /// Kills the processes, as a crash would.
    #[value(alias = "i")]
    Immediate,
}

pub(super) fn stop(StopArguments { common, mode, timeout, wait, no_wait }: StopArguments) -> Result<()> {
    if mode == ShutdownMode::Smart {
        return Err(
            "--mode smart is not supported: a stop does not wait for clients to leave; use --mode fast"
                .into(),
        );
    }
    let waits = wait || !no_wait;
    process_control::stop(
        &common.place.directory,
        mode == ShutdownMode::Immediate,
        waits,
        Duration::from_secs(timeout),
    )?;
    common.print_unless_silent(if waits { "server stopped" } else { "server shutting down" })
}

pub(super) fn restart(RestartArguments { common }: &RestartArguments) -> Result<()> {
    let report = admin::restart::run(&common.place.directory, &|event| match event {
        UpgradeEvent::Upgraded(member) => common.print_unless_silent(&format!("{member} is restarted")),
        UpgradeEvent::SessionsMoved(_, Some(report)) if common.silent && report.ended.is_empty() => Ok(()),
        sessions => super::switchover::print_upgrade_event(sessions),
    })?;
    for id in report.unresponsive_instances {
        tracing::warn!("instance-{id} does not answer, and is not restarted");
    }
    common.print_unless_silent("server restarted")
}

pub(super) fn reload(ReloadArguments { common, timeout, wait, no_wait }: ReloadArguments) -> Result<()> {
    let limit = Duration::from_secs(if wait || !no_wait { timeout } else { 0 });
    process_control::reload(&common.place.directory, limit)?;
    common.print_unless_silent("server signaled")
}

impl Arguments {
    fn print_unless_silent(&self, line: &str) -> Result<()> {
        if self.silent { Ok(()) } else { output::print_line(line) }
    }
}
