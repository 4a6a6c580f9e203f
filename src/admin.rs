//! Administrative operations on a cluster, requested by `redoubt ctl`, the console or a health probe. They return typed
//! results and print nothing.

pub(crate) mod backups;
pub(crate) mod check;
pub(crate) mod clones;
pub(crate) mod console;
pub(crate) mod copies;
pub(crate) mod inspect;
pub(crate) mod keys;
pub(crate) mod maintenance;
pub(crate) mod major_upgrade;
pub(crate) mod nodes;
mod probes;
pub(crate) mod process_control;
pub(crate) mod reachability;
pub(crate) mod status;
pub(crate) mod upgrade;

use crate::backup::archiving;
use crate::instance::server::Services;

/// The administrative callbacks that every server is started with.
pub(crate) const SERVICES: Services = Services {
    handle_console_operation: console::handle_operation,
    dial_writer: |directory, socket| crate::cluster::dial(directory, None, socket),
    update_metrics: archiving::update_metrics,
    probe: probes::evaluate,
    check_upgrade: upgrade::check_server,
};
