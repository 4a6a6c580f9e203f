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
pub(crate) mod reachability;
pub(crate) mod signalling;
pub(crate) mod status;
pub(crate) mod upgrade;

use crate::backup::archiving;
use crate::instance::server::Services;

/// The administrative callbacks that every server is started with.
pub(crate) const SERVICES: Services = Services {
    operate: console::operate,
    dial_writer: |directory, socket| crate::cluster::dial(directory, None, socket),
    measure: archiving::measure,
    probe: probes::answer,
    check_upgrade: upgrade::check_server,
};
