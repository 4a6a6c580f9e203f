//! `redoubt backtrack`: a cluster is made what it was, in place. One that runs is stopped meanwhile.
//!
//! The pages that have changed since get their old images as new records. The log only grows, so that the archive keeps what
//! was undone, and another backtrack brings it back.

use crate::directory::{self, Found, Mode};
use crate::joining::Machine;
use crate::owner::{self, Description};
use crate::restore::{self, TargetArguments};
use crate::{archiving, cloning, ctl, offline, progress, settings};
use clap::Args;
use redoubt_archive::{Archiver, Position, Request, Target};
use redoubt_buffer::{backtrack_origin, note_backtrack, pages_in_use};
use redoubt_client::Volume;
use redoubt_page::PageId;
use redoubt_session::settings::Settings;
use std::error::Error;
use std::path::Path;

/// Arguments of `redoubt backtrack`.
#[derive(Args)]
#[command(mut_group("TargetArguments", |group| group.required(true)))]
pub(crate) struct Arguments {
    /// The cluster's directory.
    #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
    directory: String,
    #[command(flatten)]
    target: TargetArguments,
    /// A setting for the storage nodes, as in postgresql.conf; may be given several times.
    #[arg(short = 'c', value_name = "NAME=VALUE")]
    settings: Vec<String>,
}

/// Goes back, or forward again. The error is the one line that the user sees.
pub(crate) fn run(arguments: &Arguments) -> Result<(), Box<dyn Error>> {
    let dir = Path::new(&arguments.directory);
    let mode = Mode::of(dir).unwrap_or(Mode::Embedded);
    if directory::examine(dir, mode)? != Found::Cluster {
        return Err(format!("directory \"{}\" holds no cluster", dir.display()).into());
    }
    archiving::open(&arguments.directory)?;
    let Ok(running) = owner::ask::<Description>(dir, &owner::Request::Describe) else {
        return run_stopped(arguments, mode, &settings::load_for_node(dir, &arguments.settings)?);
    };
    if Machine::read(dir)?.is_some() {
        return Err("a cluster on several machines cannot be backtracked; use redoubt restore".into());
    }
    // A slip in the command costs no session.
    let settings = settings::load_for_node(dir, &[&running.settings[..], &arguments.settings].concat())?;
    arguments.target.plan(&arguments.directory)?;
    owner::while_suspended(dir, running.pid, || run_stopped(arguments, mode, &settings))?
}

fn run_stopped(arguments: &Arguments, mode: Mode, settings: &Settings) -> Result<(), Box<dyn Error>> {
    let dir = Path::new(&arguments.directory);
    let report = offline::with_volume(dir, mode, None, settings, |volume| {
        volume.inherit(&cloning::opener(dir))?;
        let archiver = archiving::resume(volume, dir)?;
        let report = go(arguments, volume, &archiver);
        archiver.stop(true);
        report
    })?;
    Ok(ctl::print(&report)?)
}

fn go(arguments: &Arguments, volume: &Volume, archiver: &Archiver) -> Result<String, Box<dyn Error>> {
    let (dir, control) = (&arguments.directory, PageId::new(0));
    let present = archiver.wait_for(Request::Flush)?;
    let archive = archiving::open(dir)?;
    let target = match &arguments.target.snapshot {
        Some(name) => Target::Lsn(archive.snapshot(name)?.catalog.end()),
        None => arguments.target.target(),
    };
    let mut past = restore::read(&archive, &archive.plan(&target)?.sparse(), Path::new(dir))?;
    let mut meanwhile = volume.read_page(control, present)?;
    let (origin, touched_pages) =
        (backtrack_origin(&meanwhile)?.unwrap_or(present), pages_in_use(&meanwhile));
    note_backtrack(&mut meanwhile, Some(origin), touched_pages);
    note_backtrack(past.page(control)?, None, touched_pages);
    let pages = progress::show("writing", |progress| past.put_back(volume, archiver, &meanwhile, progress))?;
    Ok(format!(
        "{pages} pages backtracked to {}\nundo it with: redoubt backtrack -D {dir} --lsn {}\n",
        restore::moment(past.lsn, past.last_commit),
        Position(origin)
    ))
}
