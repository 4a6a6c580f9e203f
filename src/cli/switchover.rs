//! The output of `ctl failover` and `ctl upgrade`. The outcome goes to standard output, where scripts compare it. The
//! report on moved and ended sessions goes to standard error.

use super::{escaping, output};
use crate::admin::upgrade::UpgradeEvent;
use crate::cluster;
use crate::error::Result;
use redoubt_wire::{EndedSessions, HandoverReport};
use std::io::Write;
use std::path::Path;

pub(super) fn failover(dir: &Path, to: Option<u16>) -> Result<()> {
    let writer = cluster::failover(dir, to)?;
    output::print_line(format!("{} is the writer", writer.name()))?;
    print_session_report("the writer", cluster::manifests::wait_for_report(dir, &writer));
    Ok(())
}

pub(super) fn print_upgrade_event(event: UpgradeEvent<'_>) -> Result<()> {
    match event {
        UpgradeEvent::Upgraded(member) => output::print_line(format!("{member} is upgraded"))?,
        UpgradeEvent::SessionsMoved(member, report) => print_session_report(member, report),
    }
    Ok(())
}

fn print_session_report(member: &str, report: Option<HandoverReport>) {
    let Some(HandoverReport { moved, ended }) = report else {
        return print_to_stderr(format!("sessions of {member}: not counted; see the log"));
    };
    let count: usize = ended.values().map(|sessions| sessions.count).sum();
    print_to_stderr(format!("sessions of {member}: {moved} moved, {count} ended"));
    for (reason, EndedSessions { count, names }) in ended {
        names.iter().for_each(|name| print_to_stderr(format!("session ended: {name}: {reason}")));
        if count > names.len() {
            print_to_stderr(format!("sessions ended: {} more: {reason}", count - names.len()));
        }
    }
}

fn print_to_stderr(text: String) {
    let _nobody_reads = writeln!(std::io::stderr(), "{}", escaping::escape_single_line(&text));
}
