//! What operators ask of a cluster, by `redoubt ctl`, the console or a probe. Answers are typed, and nothing here prints.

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

/// What every server offers of this layer.
pub(crate) const SERVICES: Services = Services {
    operate: console::operate,
    dial_writer: |directory, socket| crate::cluster::dial(directory, None, socket),
    measure: archiving::measure,
    probe: probes::answer,
    check_upgrade: upgrade::check_server,
};
